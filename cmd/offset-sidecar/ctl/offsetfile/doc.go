// Package offsetfile reads and writes files of committed offsets: our own CSV and JSON, and the tables of other tools
// (table.go). Ambiguous input is rejected, because a wrong offset skips records.
package offsetfile
