// Package wire parses Kafka requests, encodes responses and rewrites the broker addresses in upstream responses. It
// also defines the messages with which sidecars forward requests to each other ([PeerMessage]).
//
// A frame excludes its four-byte size prefix unless a function says otherwise. The package opens no connections and
// retains no frames. Only [HideLeaders] modifies its input, and only the round trips, [SendFrame] and [ReadBytes] do
// I/O, on a stream that the caller provides.
//
// # Guarantees
//
//   - [DecodeRequest] is as strict as a Kafka broker. Whatever makes a broker close the connection, such as an illegal
//     null or an array longer than the frame, is an error. Allocations are bounded by the bytes actually present, not
//     by claimed lengths.
//   - [RewriteResponse] copies everything but the addresses byte for byte, and does not read past the last address, so
//     new error codes, topics and tags pass through. An upstream address never leaks: an unknown node id, an unknown
//     version or a truncated response is an error, and the response must then not be sent.
//   - For unknown keys and versions, [ParseRequestHeader] parses the part of the header that is the same for all.
//
// Records are never decoded, and Fetch responses are read only up to their topics ([MergeFetch]). They contain broker
// addresses from v16 on, so the proxy advertises v15 at most.
package wire
