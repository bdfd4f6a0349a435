package api

import "context"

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
