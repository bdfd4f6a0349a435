// Package input reads what comes from outside the program in one piece: files, stdin and HTTP responses.
//
// Each kind of input has a [Limit], which docs/reference/limits.md states. Larger input is an error, and is never cut.
// A [Count] does the same for a flag.
// [Decode] and [CheckText] turn the bytes into text.
package input
