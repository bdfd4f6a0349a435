// Package timeline decides what 'groups undo' restores and what 'groups range' selects.
//
// It has no clock, flags or output, and makes no requests. Its callers pass [Histories] and, where the rules decide what
// to read next, a function that reads it. Each result has the reasons for it.
package timeline
