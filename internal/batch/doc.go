// Package batch reads the record batches of a Fetch response in bounded memory.
//
// A compressed batch of a few kilobytes can expand to hundreds of megabytes. [Split] therefore reads only the headers,
// and a [Decoder] decodes one batch at a time, within a limit. It also finds the next readable record (tail.go), and
// makes a batch of some of another's records (select.go).
package batch
