//go:build !linux

package proxy

import "net"

// ended always returns false on this platform. A closed upstream connection is noticed when its response is missing.
func ended(net.Conn) bool { return false }

// hungUp always returns false on this platform. A disconnected client is noticed at the next write.
func hungUp(net.Conn) bool { return false }

// unpaced does nothing on this platform.
func unpaced(net.Conn) {}
