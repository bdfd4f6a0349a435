//go:build !linux

package proxy

import "net"

// capBuffers returns false on this platform, which has no cgroups. The other two functions are then never called.
func capBuffers(net.Conn, int) bool { return false }

func limitUnsent(net.Conn, int) {}

func growReceiveBuffer(net.Conn, int) int { return 0 }
