package replicate

import (
	"io"
	"os"
	"sync"

	"github.com/hashicorp/raft"
)

// faultInjector drops, duplicates and delays RPCs. A method delays an RPC by sleeping.
type faultInjector interface {
	// request returns how many times to send a request. If it returns 0, the request fails with errDropped.
	request(to raft.ServerID) (times int)
	// response reports whether to deliver a response.
	response(from raft.ServerID) bool
}

// errDropped is the error of a dropped RPC. It counts as a timeout, not as a closed connection.
var errDropped = os.ErrDeadlineExceeded

// faultyTransport applies faults to the outgoing RPCs of one of raft's transports.
type faultyTransport struct {
	raft.Transport
	faults faultInjector
}

func withFaults(faults faultInjector) func(raft.Transport) raft.Transport {
	return func(inner raft.Transport) raft.Transport { return faultyTransport{inner, faults} }
}

func (f faultyTransport) send(id raft.ServerID, call func() error) error {
	err := errDropped
	for range f.faults.request(id) {
		err = call()
	}
	if err == nil && !f.faults.response(id) {
		return errDropped
	}
	return err
}

func (f faultyTransport) AppendEntries(
	id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	return f.send(id, func() error { return f.Transport.AppendEntries(id, to, args, resp) })
}

func (f faultyTransport) RequestVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	return f.send(id, func() error { return f.Transport.RequestVote(id, to, args, resp) })
}

func (f faultyTransport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return f.send(id, func() error { return f.Transport.(raft.WithPreVote).RequestPreVote(id, to, args, resp) })
}

func (f faultyTransport) TimeoutNow(
	id raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse,
) error {
	return f.send(id, func() error { return f.Transport.TimeoutNow(id, to, args, resp) })
}

// InstallSnapshot never duplicates a request, because data can be read only once.
func (f faultyTransport) InstallSnapshot(
	id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	return f.send(id, sync.OnceValue(func() error { return f.Transport.InstallSnapshot(id, to, args, resp, data) }))
}

func (f faultyTransport) Close() error { return f.Transport.(raft.WithClose).Close() }

func (f faultyTransport) CloseStreams() {
	if network, ok := f.Transport.(*raft.NetworkTransport); ok {
		network.CloseStreams()
	}
}

func (f faultyTransport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := f.Transport.AppendEntriesPipeline(id, to)
	if err != nil {
		return nil, err
	}
	stop := make(chan struct{})
	p := &faultyPipeline{inner, f.faults, id, make(chan raft.AppendFuture), sync.OnceFunc(func() { close(stop) })}
	go p.relayResponses(stop)
	return p, nil
}

type faultyPipeline struct {
	raft.AppendPipeline
	faults    faultInjector
	id        raft.ServerID
	responses chan raft.AppendFuture
	stop      func()
}

func (p *faultyPipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	times := p.faults.request(p.id)
	if times == 0 {
		return nil, errDropped
	}
	future, err := p.AppendPipeline.AppendEntries(args, resp)
	for ; times > 1 && err == nil; times-- {
		duplicate := *args // requests are identified by pointer
		_, err = p.AppendPipeline.AppendEntries(&duplicate, new(raft.AppendEntriesResponse))
	}
	return future, err
}

func (p *faultyPipeline) relayResponses(stop <-chan struct{}) {
	for {
		select {
		case future := <-p.AppendPipeline.Consumer():
			if future.Error() == nil && !p.faults.response(p.id) {
				*future.Response() = raft.AppendEntriesResponse{} // a lost response ends the pipeline
			}
			select {
			case p.responses <- future:
			case <-stop:
				return
			}
		case <-stop:
			return
		}
	}
}

func (p *faultyPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

func (p *faultyPipeline) Close() error {
	p.stop()
	return p.AppendPipeline.Close()
}
