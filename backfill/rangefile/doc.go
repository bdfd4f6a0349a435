// Package rangefile reads and writes range files, which name the offsets that a backfill processes for one group.
//
// 'groups range' and 'groups seek --save' write them, and 'backfill' and 'manifest --backfill' read them. People edit
// them too, so the parser (parse.go) accepts nothing that it would have to guess at, and its errors name the line.
// docs/internals/formats.md describes the format.
//
// A file's ranges are a set of offsets (ranges.go), which can be joined with another, reduced by another, and split
// into parts for workers. Changes on disk are atomic and durable (disk.go). A list of finished ranges has the same format
// (done.go).
package rangefile
