// Package cmdtest provides helpers for the program's tests: an embedded broker, Kafka clients, and a buffer for the
// output of a running program. Only tests import it.
package cmdtest
