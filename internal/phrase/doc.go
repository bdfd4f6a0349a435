// Package phrase formats and parses the human-readable text that logs, reports, errors and tables share: plurals, group
// and partition names, escaping, suggested commands, cells of CSV, times typed by users, and "did you mean" suggestions.
package phrase
