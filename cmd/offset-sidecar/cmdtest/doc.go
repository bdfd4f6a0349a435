// Package cmdtest provides helpers for the program's tests: an embedded broker and Kafka clients. Only tests import it.
package cmdtest
