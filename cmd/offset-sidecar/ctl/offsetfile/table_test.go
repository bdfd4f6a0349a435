package offsetfile

import (
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"
)

// wantPositions holds the three positions that every input format should yield.
var wantPositions = []Position{{Group: "orders", Topic: "orders", Offset: 12},
	{Group: "orders", Topic: "orders", Partition: 1, Offset: 7}, {Group: "billing", Topic: "orders", Offset: 3}}

const threeRows = "orders,orders,0,12\norders,orders,1,7\nbilling,orders,0,3\n"

func inUTF16(text string, bom bool, high, low int) string {
	var out []byte
	if bom {
		text = "\uFEFF" + text
	}
	for _, unit := range utf16.Encode([]rune(text)) {
		pair := [2]byte{byte(unit >> 8), byte(unit)}
		out = append(out, pair[high], pair[low])
	}
	return string(out)
}

func TestCommonTableFormatsAreParsed(t *testing.T) {
	replaced := func(old, new string) string { return strings.ReplaceAll(threeRows, old, new) }
	for name, text := range map[string]string{
		"export format":        threeRows,
		"byte order mark":      "\uFEFF" + threeRows,
		"UTF-16":               inUTF16(threeRows, true, 1, 0),
		"UTF-16, big endian":   inUTF16(threeRows, true, 0, 1),
		"CRLF":                 replaced("\n", "\r\n"),
		"CR":                   replaced("\n", "\r"),
		"no final newline":     strings.TrimSpace(threeRows),
		"semicolons":           replaced(",", ";"),
		"tabs":                 replaced(",", "\t"),
		"spaces":               replaced(",", "   "),
		"Excel's first line":   "sep=;\r\n" + replaced(",", ";"),
		"spaces after commas":  replaced(",", ", "),
		"quotes and spaces":    `"orders" , "orders" , 0 , 12` + "\n\n" + `"orders" , "orders" , 1 , 7` + "\n   \n" + `"billing" , "orders" , 0 , 3` + "\n\n",
		"indented":             replaced("\n", "\n  "),
		"trailing comma":       replaced("\n", ",\n"),
		"empty rows":           replaced("\n", "\n,,,\n"),
		"all in quotes":        `"` + strings.TrimSuffix(strings.NewReplacer(",", `","`, "\n", "\"\n\"").Replace(threeRows), `"`),
		"decimals":             replaced("12", "12.0"),
		"all decimals":         "orders,orders,0.0,12.00\norders,orders,1.0,7.0\nbilling,orders,0.0,3.0\n",
		"exponents":            "orders,orders,0E+00,1.2E+01\norders,orders,1E+00,7.00E+00\nbilling,orders,0E+00,3E+00\n",
		"comments":             "# of Monday\n" + threeRows + "# the end\n",
		"header":               "group,topic,partition,offset\n" + threeRows,
		"header with aliases":  "Group ID;Topic Name;Partition;Committed Offset\r\n" + replaced(",", ";"),
		"reordered columns":    "topic,partition,offset,group\norders,0,12,orders\norders,1,7,orders\norders,0,3,billing\n",
		"title above a header": "Offsets of Monday,,,\n,,,\ngroup,topic,partition,offset\n" + threeRows,
		"more columns":         "group,topic,partition,offset,end,lag\norders,orders,0,12,20,8\norders,orders,1,7,7,0\nbilling,orders,0,3,20,17\n",
		"--describe with spaces in a client id, and notices at the end": `
GROUP   TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG  CONSUMER-ID        HOST      CLIENT-ID
orders  orders 0          12              20              8    Order Service-1f3a /10.0.0.1 Order Service
orders  orders 1          7               7               0    Order Service-1f3a /10.0.0.1 Order Service
billing orders 0          3               20              17   -                  -         -

Warning: Consumer group 'shipping 2' is rebalancing.
Consumer group 'billing' has no active members.
`,
		"kafka-consumer-groups --describe": `
Consumer group 'orders' has no active members.

GROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG             CONSUMER-ID     HOST            CLIENT-ID
orders          orders          0          12              20              8               -               -               -
orders          orders          1          7               7               0               -               -               -

GROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG             CONSUMER-ID     HOST            CLIENT-ID
billing         orders          0          3               20              17              -               -               -
`,
		"rpk group describe": `GROUP        orders
COORDINATOR  1
STATE        Empty
BALANCER     
MEMBERS      0
TOTAL-LAG    8

TOPIC   PARTITION  CURRENT-OFFSET  LOG-START-OFFSET  LOG-END-OFFSET  LAG  MEMBER-ID  CLIENT-ID  HOST
orders  0          12              0                 20              8                          
orders  1          7               0                 7               0                          

GROUP        billing
COORDINATOR  2
STATE        Empty

TOPIC   PARTITION  CURRENT-OFFSET  LOG-START-OFFSET  LOG-END-OFFSET  LAG  MEMBER-ID  CLIENT-ID  HOST
orders  0          3               0                 20              17                         
`,
		"groups describe": `group       orders
state       Empty since 2026-12-22 10:06:12Z

MEMBER  CLIENT  HOST       DOING          HEARD                 PARTITIONS
id-1    a       127.0.0.1  consuming now  2026-12-22 10:06:12Z  2

TOPIC   PARTITION  STATUS          OFFSET  END  LAG  COMMITTED             MEMBER
orders  0          falling behind  12      20   8    2026-12-22 10:06:12Z  -
orders  1          moving          7       7    0    2026-12-22 10:06:12Z  -

group       billing
TOPIC   PARTITION  STATUS          OFFSET  END  LAG  COMMITTED             MEMBER
orders  0          falling behind  3       20   17   2026-12-22 10:06:12Z  -
`,
		"long names in a table": "GROUP TOPIC PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG  HOST\norders orders 0          12   20   8    -\norders orders 1    7    7    0    -\nbilling orders 0   3    20   17   -\n",
		"JSON": `[{"group":"orders","topic":"orders","partition":0,"offset":12}, {"group":"orders","topic":"orders","partition":1,"offset":7},
			{"group":"billing","topic":"orders","partition":0,"offset":3}]`,
	} {
		got, uncommittedRows, err := Read("f", []byte(text), "", "")
		for i := range got {
			got[i].FileLine = ""
		}
		if err != nil || uncommittedRows != 0 || !reflect.DeepEqual(got, wantPositions) {
			t.Errorf("%s: %+v, %d rows without an offset, %v", name, got, uncommittedRows, err)
		}
	}
	// As rpk and Kafka's tool write them for a single group.
	for _, text := range []string{"orders 0 12\norders 1 7\n", "orders,0,12\norders,1,7\n", "TOPIC PARTITION NEW-OFFSET\norders 0 12\norders 1 7\n"} {
		if got, _, err := Read("f", []byte(text), "", "orders"); err != nil || len(got) != 2 || got[1].Group != "orders" || got[1].Offset != 7 {
			t.Errorf("%q: %+v %v", text, got, err)
		}
	}
	got, uncommittedRows, err := Read("f", []byte("group topic partition current-offset\ng t 0 -\ng t 1 5\n"), "", "")
	if err != nil || uncommittedRows != 1 || len(got) != 1 {
		t.Errorf("a partition without an offset: %+v %d %v", got, uncommittedRows, err)
	}
}

// Names survive a round trip byte for byte.
func TestNamesRoundTripThroughFile(t *testing.T) {
	var all []Position
	for _, name := range []string{"", " ", "a ", " a", "a,b", "a;b", "a\tb", "a b", `a"b`, "a\nb", "#a", "[a", "{a", "sep=;", "für", "a\u00a0", "日本"} {
		all = append(all, Position{Group: name, Topic: "t", Offset: 1})
	}
	for _, format := range []string{"csv", "json"} {
		for i := range all {
			for _, some := range [][]Position{all, all[i : i+1]} {
				var out strings.Builder
				if err := Write(&out, format, some); err != nil {
					t.Fatal(err)
				}
				got, _, err := Read("f", []byte(out.String()), "", "")
				for i := range got {
					got[i].FileLine = ""
				}
				if err != nil || !reflect.DeepEqual(got, some) {
					t.Errorf("%q: %+v %v", out.String(), got, err)
				}
			}
		}
	}
	// Some clients use names that are not UTF-8.
	if got, _, err := Read("f", []byte("f\xfcr,t,0,1\n"), "bytes", ""); err != nil || got[0].Group != "f\xfcr" {
		t.Errorf("%+v %v", got, err)
	}
}

func TestAmbiguousTableIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		inUTF16(threeRows, false, 1, 0):                              "UTF-16 without a byte order mark",
		"g,t,0,1\nf\xfcr,t,0,1\n":                                    `f:2: "f\xfcr,t,0,1" is not UTF-8`,
		"group,topic,partition,current-offset,new-offset\ng,t,0,1,2": `f:1: ambiguous offset column: both "current-offset" and "new-offset" match`,
		"group,topic,partition\ng,t,0\n":                             "f:1: missing column: expected one named offset",
		"Gruppe;Thema;Partition;Offset\ng;t;0;1\n":                   "f:1: \"Gruppe Thema Partition Offset\" is not a row of group, topic, partition and offset. Accepted column names: group, group id,",
		"Gruppe;Topic;Partition;Offset\ng;t;0;1\n":                   "f:1: missing column: expected one named group, group id, group name, consumer group or consumer group id; add it",
		"topic partition offset\nt 0 1\nt 1 1\n":                     "pass the exact group name with --group",
		"g,t,0,\"1,234\"\n":                                          `f:1: "1,234" may be 1234 or a fraction`,
		"g;t;0;1.234\n":                                              `f:1: "1.234" may be 1234 or a fraction`,
		"g,t,0,1.09951E+12\n":                                        `f:1: "1.09951E+12" has lost digits`,
		"#g,t,0,1\n":                                                 `f:1: this line could be a comment or an offset of group "#g";`,
		"t 0 1\n":                                                    "f:1: 3 columns, but no group column; pass the exact group name with --group",
		"g,t,0,1\n,t,1,1\n":                                          `f:2: missing group (write the empty group id as "")`,
		"group,topic,partition,offset\na,b,t,0,1\n":                  "f:2: 5 columns, but the header line has 4",
		"t,0,1,g\n":                                                  `"g" is not an offset`,
		"sep=;\ng,t,0,1\n":                                           "f:2: \"g,t,0,1\" is not a row of group",
		"g,t,0,1\ntotal,1\n":                                         "f:2: \"total 1\" is not a row of group",
	} {
		if got, _, err := Read("f", []byte(text), "", ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %+v %v", text, got, err)
		}
	}
}

// Every header name that the error message lists is accepted.
func TestDocumentedColumnAliasesAreAccepted(t *testing.T) {
	for column, words := range columnAliasHelp {
		for word := range strings.SplitSeq(strings.ReplaceAll(words, " or ", ", "), ", ") {
			if known, exists := columnAliases[strings.ReplaceAll(word, " ", "")]; !exists || known != column {
				t.Errorf("%q is not accepted as the %s column", word, columnNames[column])
			}
		}
	}
}

// The space shifts the columns, so the topic 7 would be taken for a partition.
func TestSpaceInGroupIsNotTakenForOneInClientID(t *testing.T) {
	const table = "GROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG CONSUMER-ID HOST CLIENT-ID\n" +
		"my group 7 0 12 20 8 worker-1f3a /10.0.0.1 worker\n"
	if got, _, err := Read("f", []byte(table), "", ""); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}

// rpkGroup returns what 'rpk group describe' prints for a group. It has a table only if there are rows.
func rpkGroup(name string, rows ...string) string {
	text := "GROUP        " + name + "\nCOORDINATOR  1\nSTATE        Empty\nBALANCER     \nTOTAL-LAG    8\n\n"
	if len(rows) == 0 {
		return text
	}
	return text + "TOPIC  PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG  MEMBER-ID  CLIENT-ID  HOST\n" +
		strings.Join(rows, "\n") + "\n\n"
}

func TestEachGroupOfRpkGetsItsOwnOffsets(t *testing.T) {
	for _, name := range []string{"Refund Service", "a  b", "svc 2", "a 1 2", "a, b", "topic partition offset", "7"} {
		text := rpkGroup("idle") + rpkGroup("first", "a  0  1  9  8") + rpkGroup("idle too") +
			rpkGroup(name, "b  0  2  9  7  My App-1f3a  My App  10.0.0.1") + rpkGroup("last")
		want := []Position{{Group: "first", Topic: "a", Offset: 1}, {Group: name, Topic: "b", Offset: 2}}
		for _, lineEnding := range []string{"\n", "\r\n", "\r"} {
			got, _, err := Read("f", []byte(strings.ReplaceAll(text, "\n", lineEnding)), "", "")
			for i := range got {
				got[i].FileLine = ""
			}
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%q with %q: got %+v, %v", name, lineEnding, got, err)
			}
		}
	}
}

func TestLineBetweenTablesMustBeUnderstood(t *testing.T) {
	const table = "TOPIC PARTITION OFFSET\nb 0 2\n"
	first := rpkGroup("first", "a  0  1  9  8")
	for text, want := range map[string]string{
		first + "Refund Service\n" + table:                  `f:10: "Refund Service" is not a row`,
		first + "GROUP Refund Service\n" + table:            `f:10: "GROUP Refund Service" is not a row`,
		rpkGroup("idle") + "GROUP Refund Service\n" + table: `f:7: "GROUP Refund Service" is not a row`,
		first + "GROUP\n" + table:                           `f:10: "GROUP" is not a row`,
		rpkGroup("lost its header") + "a 0 1 9 8\n" + first: "f:7: 5 columns",
	} {
		if got, _, err := Read("f", []byte(text), "", ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %s, got %+v, %v", want, got, err)
		}
	}
}
