//go:build !linux

package replicate

import "net"

// setSocketOptions does nothing on this platform.
func setSocketOptions(net.Conn) {}
