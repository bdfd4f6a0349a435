package main

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

const relayChunk = 256 << 10

// startRelay runs this program as a relay, and returns its address.
func startRelay(args ...string) (*lab.Process, string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, "", err
	}
	relay, err := lab.StartProcess("relay", nil, self, args...)
	if err != nil {
		return nil, "", err
	}
	addr, err := relay.WaitLine(0, func(string) bool { return true })
	if err != nil {
		relay.Kill()
		return nil, "", err
	}
	return relay, addr, nil
}

// runRelay runs the minimal relay that shows what any proxy costs. It accepts plaintext on loopback, prints its address,
// and copies to and from a broker. Unlike the sidecar, it keeps up to 1 MiB of buffers per connection, sets no
// deadlines, and parses nothing but, with TLS, the size of a frame.
func runRelay(broker string, useTLS bool) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Println(listener.Addr())
	for {
		client, err := listener.Accept()
		if err != nil {
			return err
		}
		conn, err := net.Dial("tcp", broker)
		if err != nil {
			return err
		}
		disablePacing(client)
		disablePacing(conn)
		if !useTLS {
			go copyBytes(conn, client)
			go copyBytes(client, conn)
			continue
		}

		socket := &bufferedConn{Conn: conn, in: bufio.NewReaderSize(conn, relayChunk), out: conn}
		secured := tls.Client(socket, &tls.Config{InsecureSkipVerify: true}) // the benchmark's own broker
		if err := secured.Handshake(); err != nil {
			return err
		}
		out := bufio.NewWriterSize(conn, relayChunk+4096)
		socket.out = out
		go copyFrames(secured, client, out.Flush)
		go copyFrames(client, secured, func() error { return nil })
	}
}

type bufferedConn struct {
	net.Conn
	in  io.Reader
	out io.Writer
}

func (c *bufferedConn) Read(p []byte) (int, error)  { return c.in.Read(p) }
func (c *bufferedConn) Write(p []byte) (int, error) { return c.out.Write(p) }

// copyBytes writes whatever it reads until either connection fails.
func copyBytes(dst, src net.Conn) {
	// The wrappers keep io.Copy from splicing, which is slower for small frames.
	_, _ = io.Copy(struct{ io.Writer }{dst}, struct{ io.Reader }{src})
	_ = dst.Close()
}

// copyFrames copies frames in full chunks until either connection fails.
func copyFrames(dst, src net.Conn, flush func() error) {
	defer func() { _ = dst.Close() }()
	buf := make([]byte, relayChunk)
	for {
		have, err := io.ReadFull(src, buf[:4])
		for left := 4 + int(binary.BigEndian.Uint32(buf)); err == nil && left > 0; have = 0 {
			chunk := buf[:min(left, len(buf))]
			_, err = io.ReadFull(src, chunk[have:])
			if err == nil {
				_, err = dst.Write(chunk)
			}
			if err == nil {
				err = flush()
			}
			left -= len(chunk)
		}
		if err != nil {
			return
		}
	}
}

// disablePacing selects Reno, as the sidecar does on loopback.
func disablePacing(conn net.Conn) {
	const tcpCongestion = 13 // TCP_CONGESTION on Linux
	control(conn, func(fd int) { _ = syscall.SetsockoptString(fd, syscall.IPPROTO_TCP, tcpCongestion, "reno") })
}

func control(conn net.Conn, f func(fd int)) {
	if raw, err := conn.(*net.TCPConn).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) })
	}
}
