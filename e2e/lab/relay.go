package lab

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Relay forwards plain-text Kafka traffic to a broker or a sidecar, and lets a test delay, change or drop it. It
// replaces the broker addresses in responses with listeners of its own, so a client that bootstraps from Addr sends
// everything through it.
type Relay struct {
	// OnRequest and OnResponse, if set, are called before a frame is forwarded. They run concurrently for different
	// connections. A hook that blocks delays its connection, and one that returns an error closes it.
	OnRequest, OnResponse func(*Exchange) error

	addr string
	ctx  context.Context
	stop context.CancelFunc

	mu        sync.Mutex
	ports     map[string]int32 // the relay's port for each target address
	listeners []net.Listener
}

// Exchange is a request and, in OnResponse, its response. Both frames lack the length prefix, and hooks may replace
// them. Setting a frame to nil drops it and keeps the connection open.
type Exchange struct {
	Key      kmsg.Key
	Version  int16
	ClientID string
	Request  []byte
	Response []byte
	Note     any // OnRequest may leave something here for OnResponse

	correlationID int32
	bodyAt        int // in Request
}

// Start listens on loopback and forwards connections to target.
func (r *Relay) Start(target string) error {
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.ports = map[string]int32{}
	port, err := r.portFor(target)
	r.addr = fmt.Sprintf("127.0.0.1:%d", port)
	return err
}

// Addr returns the bootstrap address.
func (r *Relay) Addr() string { return r.addr }

// Close closes all listeners and connections.
func (r *Relay) Close() {
	r.stop()
	r.Refuse()
}

// Refuse closes the listeners until Accept is called, so that clients see what they would if the target is down.
func (r *Relay) Refuse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, listener := range r.listeners {
		_ = listener.Close()
	}
	r.listeners = nil
}

// Accept undoes Refuse.
func (r *Relay) Accept() (err error) {
	r.Refuse()
	r.mu.Lock()
	defer r.mu.Unlock()
	for target, port := range r.ports {
		err = errors.Join(err, r.listen(port, target))
	}
	return err
}

// portFor returns the port that forwards to target, and opens it on first use.
func (r *Relay) portFor(target string) (int32, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if port, ok := r.ports[target]; ok {
		return port, nil
	}
	port, err := loopback.Reserve(1)
	if err != nil {
		return 0, err
	}
	r.ports[target] = int32(port)
	return int32(port), r.listen(int32(port), target)
}

func (r *Relay) listen(port int32, target string) error {
	if r.ctx.Err() != nil {
		return nil
	}
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return err
	}
	r.listeners = append(r.listeners, listener)
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go r.serve(client, target)
		}
	}()
	return nil
}

func (r *Relay) serve(client net.Conn, target string) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	defer context.AfterFunc(r.ctx, func() { _ = server.Close() })()

	var pending sync.Map // of *Exchange, by correlation id
	go func() {
		_ = r.forwardRequests(client, server, &pending)
		_ = server.(*net.TCPConn).CloseWrite() // a delayed request still arrives after its client has gone
	}()
	_ = r.forwardResponses(server, client, &pending)
}

func (r *Relay) forwardRequests(client, server net.Conn, pending *sync.Map) error {
	for {
		frame, err := readFrame(client)
		if err != nil {
			return err
		}
		e, err := parseRequest(frame)
		if err == nil && r.OnRequest != nil {
			err = r.OnRequest(e)
		}
		if err != nil {
			return err
		}
		pending.Store(e.correlationID, e)
		if err := writeFrame(server, e.Request); err != nil {
			return err
		}
	}
}

func (r *Relay) forwardResponses(server, client net.Conn, pending *sync.Map) error {
	for {
		frame, err := readFrame(server)
		if err != nil {
			return err
		}
		request, ok := pending.LoadAndDelete((&kbin.Reader{Src: frame}).Int32())
		if !ok {
			return errors.New("response without a request")
		}
		e := *request.(*Exchange)
		e.Response = frame
		if err = r.rewriteAddresses(&e); err == nil && r.OnResponse != nil {
			err = r.OnResponse(&e)
		}
		if err != nil {
			return err
		}
		if err := writeFrame(client, e.Response); err != nil {
			return err
		}
	}
}

func (r *Relay) rewriteAddresses(e *Exchange) error {
	if e.Key != kmsg.Metadata && e.Key != kmsg.FindCoordinator && e.Key != kmsg.DescribeCluster &&
		(e.Key != kmsg.Produce || e.Version < 10) { // a sidecar offers no version of Fetch that has addresses
		return nil
	}
	var failed error
	rewrite := func(host *string, port *int32) {
		if *port > 0 && failed == nil {
			*port, failed = r.portFor(net.JoinHostPort(*host, strconv.Itoa(int(*port))))
			*host = "127.0.0.1"
		}
	}
	err := e.EditResponse(func(response kmsg.Response) {
		switch resp := response.(type) {
		case *kmsg.MetadataResponse:
			for i := range resp.Brokers {
				rewrite(&resp.Brokers[i].Host, &resp.Brokers[i].Port)
			}
		case *kmsg.DescribeClusterResponse:
			for i := range resp.Brokers {
				rewrite(&resp.Brokers[i].Host, &resp.Brokers[i].Port)
			}
		case *kmsg.ProduceResponse:
			for i := range resp.Brokers {
				rewrite(&resp.Brokers[i].Host, &resp.Brokers[i].Port)
			}
		case *kmsg.FindCoordinatorResponse:
			rewrite(&resp.Host, &resp.Port)
			for i := range resp.Coordinators {
				rewrite(&resp.Coordinators[i].Host, &resp.Coordinators[i].Port)
			}
		}
	})
	return errors.Join(err, failed)
}

func parseRequest(frame []byte) (*Exchange, error) {
	b := kbin.Reader{Src: frame}
	e := &Exchange{Request: frame, Key: kmsg.Key(b.Int16()), Version: b.Int16(), correlationID: b.Int32()}
	if id := b.NullableString(); id != nil {
		e.ClientID = *id
	}
	req := e.Key.Request()
	if req == nil {
		return nil, fmt.Errorf("unknown API key %d", e.Key)
	}
	if req.SetVersion(e.Version); req.IsFlexible() {
		kmsg.SkipTags(&b)
	}
	e.bodyAt = len(frame) - len(b.Src)
	return e, b.Complete()
}

// DecodeRequest returns the request's body.
func (e *Exchange) DecodeRequest() (kmsg.Request, error) {
	req := e.Key.Request()
	req.SetVersion(e.Version)
	return req, req.ReadFrom(e.Request[e.bodyAt:])
}

// EditResponse decodes the response, passes it to edit, and encodes it again.
func (e *Exchange) EditResponse(edit func(kmsg.Response)) error {
	resp := e.Key.Response()
	resp.SetVersion(e.Version)
	b := kbin.Reader{Src: e.Response}
	b.Int32() // the correlation id
	if e.Key == kmsg.ApiVersions {
		if errorCode := (&kbin.Reader{Src: b.Src}).Int16(); errorCode != 0 {
			resp.SetVersion(0) // KIP-511
		}
	} else if resp.IsFlexible() {
		kmsg.SkipTags(&b)
	}
	if err := resp.ReadFrom(b.Src); err != nil {
		return fmt.Errorf("decode %s response: %w", e.Key.Name(), err)
	}
	edit(resp)
	e.Response = resp.AppendTo(slices.Clone(e.Response[:len(e.Response)-len(b.Src)]))
	return nil
}

func readFrame(r io.Reader) ([]byte, error) {
	const maxFrame = 128 << 20
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size > maxFrame {
		return nil, fmt.Errorf("frame of %d bytes", size)
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(r, frame)
	return frame, err
}

func writeFrame(w io.Writer, frame []byte) error {
	if frame == nil {
		return nil
	}
	_, err := w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	return err
}
