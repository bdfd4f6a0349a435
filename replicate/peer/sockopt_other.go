//go:build !linux

package peer

import "net"

// setSocketOptions does nothing on this platform.
func setSocketOptions(net.Conn) {}
