// Package decode reads binary fields from a byte slice with bounds checks, so that a caller can decode a whole record
// and check for failure once.
package decode
