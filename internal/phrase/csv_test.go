package phrase

import (
	"encoding/csv"
	"strings"
	"testing"
)

func TestNoCellIsAFormula(t *testing.T) {
	var out strings.Builder
	w := csv.NewWriter(&out)
	WriteCSV(w, "=1+1", "+1", "-dash", "-1+1", "@SUM(A1)", " =1", "\tx")
	WriteCSV(w, "orders", "a=b", "-1", "-0.5", "-", "")
	w.Flush()

	const want = "'=1+1,'+1,'-dash,'-1+1,'@SUM(A1),' =1,'\tx\n" + "orders,a=b,-1,-0.5,-,\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
