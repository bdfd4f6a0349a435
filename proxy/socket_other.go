//go:build !linux

package proxy

import "net"

// idleConnBroken always returns false on this platform. A closed upstream connection is noticed when its response is
// missing.
func idleConnBroken(net.Conn) bool { return false }

// hungUp always returns false on this platform. A disconnected client is noticed at the next write.
func hungUp(net.Conn) bool { return false }

// disablePacing does nothing on this platform.
func disablePacing(net.Conn) {}
