// Package certfile reads TLS certificates and keys from PEM files, and reloads them when the files change.
//
// A [Reloader] checks its files whenever it is asked for their content, which is once per TLS handshake, so it needs no
// goroutine. Files are rarely replaced all at once. While they are missing, half written or mismatched, it keeps the
// previous content and warns once.
package certfile
