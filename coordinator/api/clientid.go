package api

import "context"

// CommandClientID is the client id of offset-sidecar's own commands. Unlike applications, they need to know whether the
// sidecars themselves have a group, so their DescribeGroups requests are not relayed for an unimported one.
const CommandClientID = "offset-sidecar-cli"

// StoredOffsetsClientID is the client id of 'groups export' during an upstream outage. Its fetches get the offsets that
// the sidecars have stored, without a check for newer ones upstream. Older sidecars treat it like any other.
const StoredOffsetsClientID = "offset-sidecar-cli-stored"

// KafkaHistoryClientID is the client id with which commands read Kafka's own __consumer_offsets through a sidecar, instead
// of the sidecars' topic of that name. The sidecar denies that to a client that would use the sidecar's login.
const KafkaHistoryClientID = "offset-sidecar-cli-kafka-history"

// SidecarClientIDPrefix starts the client id of a sidecar's upstream client, "offset-sidecar/CLUSTER@ADMIN", and so that
// of every placeholder member. Older sidecars send it, so it must not change.
const SidecarClientIDPrefix = "offset-sidecar/"

type clientIDKey struct{}

// WithClientID returns a context in which upstream.Client sends a JoinGroup with this client id instead of its own.
func WithClientID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, clientIDKey{}, id)
}

// ClientIDOf returns the client id from [WithClientID], or "".
func ClientIDOf(ctx context.Context) string {
	id, _ := ctx.Value(clientIDKey{}).(string)
	return id
}

type pacingKey struct{}

// WithPacing marks a JoinGroup request as one of many, which must not all open a connection at once.
func WithPacing(ctx context.Context) context.Context {
	return context.WithValue(ctx, pacingKey{}, true)
}

// IsPaced reports whether ctx comes from WithPacing.
func IsPaced(ctx context.Context) bool { return ctx.Value(pacingKey{}) != nil }

type urgencyKey struct{}

// WithUrgency marks the requests that a client may be waiting for, which must not queue behind others.
func WithUrgency(ctx context.Context) context.Context {
	return context.WithValue(ctx, urgencyKey{}, true)
}

// IsUrgent reports whether ctx comes from WithUrgency.
func IsUrgent(ctx context.Context) bool { return ctx.Value(urgencyKey{}) != nil }
