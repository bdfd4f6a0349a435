// Package phrase formats and parses the human-readable text that logs, reports, errors and tables share: plurals, group
// and partition names, escaping, shell quoting, times typed by users, and "did you mean" suggestions.
package phrase
