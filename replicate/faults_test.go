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
