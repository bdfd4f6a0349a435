package badgerdb

import "testing"

// Earlier versions wrote small tables whatever the limit, and their directories must keep working.
func TestSmallTablesFromOlderVersionsFitFileLimit(t *testing.T) {
	opt := Config{MaxFiles: 512} // the database's share of a limit of 1,024
	for _, c := range []struct {
		tables int
		size   int64
		full   bool
	}{{300, tableBytes, false}, {450, tableBytes, true}, {200, opt.tableSize(), false}, {300, opt.tableSize(), true}} {
		if full := opt.exceedsFileLimit(c.tables, int64(c.tables)*c.size); full != c.full {
			t.Errorf("%d tables of %d bytes: full is %v", c.tables, c.size, full)
		}
	}
}
