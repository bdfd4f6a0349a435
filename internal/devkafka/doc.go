// Package devkafka is the embedded broker of 'offset-sidecar dev' and of the tests. It wraps franz-go's kfake with a
// size limit and a guard against requests that would make kfake panic. A sidecar treats it like any other upstream
// cluster.
package devkafka
