package exit

import (
	"errors"
	"fmt"
)

// Exit codes.
const (
	OK      = 0
	Failed  = 1 // the command failed
	Usage   = 2 // invalid flag, environment variable or file; nothing was changed
	Partial = 3 // some groups or partitions were skipped and reported
	Trouble = 5 // --check has found something that needs attention; 4 belongs to the workers of a backfill
)

// usageError is an error in the command line or the configuration.
type usageError struct{ error }

// UsageError wraps err so that the process exits with Usage.
func UsageError(err error) error { return usageError{err} }

// exitStatus is an error that carries its own exit code.
type exitStatus struct {
	code  int
	cause error
}

func (s exitStatus) Error() string {
	return fmt.Sprintf("exit status %d", s.code)
}

// WithCode returns an error that makes the process exit with code. If cause is nil, nothing is printed.
func WithCode(code int, cause error) error { return exitStatus{code, cause} }

// PartialError wraps err so that the process exits with Partial. It returns nil if err is nil.
func PartialError(err error) error {
	if err == nil {
		return nil
	}
	return exitStatus{Partial, err}
}

// Code returns the exit code for err, and the error to print, if any.
func Code(err error) (code int, cause error) {
	var status exitStatus
	var usage usageError
	switch {
	case err == nil:
		return OK, nil
	case errors.As(err, &status):
		return status.code, status.cause
	case errors.As(err, &usage):
		return Usage, err
	}
	return Failed, err
}
