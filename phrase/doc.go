// Package phrase has the turns that logs, reports, errors and tables share: numbers of things, names of groups and partitions, words as
// a shell takes them, times as people write them, and the guess what a mistyped word was meant for.
package phrase
