// Package offsets plans and executes a change of committed offsets.
package offsets
