package main

import (
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// delaySyncs makes cmd run under strace, which adds delay to each disk sync.
func delaySyncs(cmd *exec.Cmd, delay time.Duration) {
	inject := fmt.Sprintf("delay_exit=%d", delay.Microseconds())
	args := []string{
		"strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output=/dev/null",
		// Strace stops a new thread at every system call until it makes a traced one. Go's begin with sigaltstack.
		"--trace=fsync,fdatasync,msync,sigaltstack",
		"--inject=fsync,fdatasync:" + inject,
		// Badger calls msync twice per transaction, but only one of the calls has anything to write.
		"--inject=msync:when=2+2:" + inject,
		cmd.Path,
	}
	cmd.Args = append(args, cmd.Args[1:]...)
	cmd.Path, cmd.Err = exec.LookPath("strace")
}

// delayPeers puts a relay in front of the peer port of a sidecar that has not started yet. The relay adds delay in each
// direction, and accepts connections until the listener is closed.
func delayPeers(sidecar *lab.Sidecar, delay time.Duration) (net.Listener, error) {
	host, port, err := net.SplitHostPort(sidecar.Peer)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", sidecar.Peer)
	if err != nil {
		return nil, err
	}

	// A sidecar can advertise another host, but not another port.
	target := net.JoinHostPort("127.0.0.2", port)
	sidecar.Peer = target
	sidecar.Args = append(sidecar.Args, "--advertise", host)

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", target)
			if err != nil {
				_ = client.Close()
				continue
			}
			go copyDelayed(server, client, delay)
			go copyDelayed(client, server, delay)
		}
	}()
	return listener, nil
}

// copyDelayed copies src to dst, and then closes dst. As on a network, the delays of successive writes overlap.
func copyDelayed(dst, src net.Conn, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inTransit := make(chan packet, 1024)
	defer close(inTransit)

	go func() {
		for next := range inTransit {
			time.Sleep(time.Until(next.due))
			// If dst is broken, the copy in the other direction closes src.
			_, _ = dst.Write(next.data)
		}
		_ = dst.Close()
	}()

	buffer := make([]byte, 64<<10)
	for {
		n, err := src.Read(buffer)
		if err != nil {
			return
		}
		inTransit <- packet{data: bytes.Clone(buffer[:n]), due: time.Now().Add(delay)}
	}
}
