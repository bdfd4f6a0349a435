package api

import "errors"

// ErrUndecodable marks an upstream response that does not match the schema of its request. The upstream client wraps
// it, and the mirror treats it like an error code in a response.
var ErrUndecodable = errors.New("cannot decode the upstream response")
