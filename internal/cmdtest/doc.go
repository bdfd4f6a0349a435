// Package cmdtest provides helpers for the program's tests: an embedded broker and Kafka clients. Only tests import it.
// Inside memnet.Test, they use the fake network.
package cmdtest
