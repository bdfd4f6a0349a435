package tracing

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetrichttp"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// An export to an unreachable collector is retried, first after initialBackoff. After maxRetryTime the data is dropped
// and the failure is logged.
const (
	initialBackoff = time.Second
	maxRetryTime   = 10 * time.Second
)

// collector is the destination for spans or metrics that the OTEL_EXPORTER_OTLP_ variables describe. The SDK's
// exporters read the same variables but only log problems. Parsing them here lets us fail when exporting would be
// futile or unintended.
type collector struct {
	grpc         bool
	url          string
	isGRPCTarget bool // url is a gRPC target such as dns:///collector:4317
	insecure     bool // no TLS; for a URL, the scheme decides instead
	gzip         bool
	timeout      time.Duration // per export; 0 means no limit
}

// defaultExportTimeoutMillis is the default of OTEL_EXPORTER_OTLP_TIMEOUT.
const defaultExportTimeoutMillis = 10000

// newCollector reads the variables for a signal, "traces" or "metrics". Signal-specific variables take precedence.
func newCollector(env environment, signal string) (c collector, err error) {
	signalPrefix := "OTEL_EXPORTER_OTLP_" + strings.ToUpper(signal) + "_"
	names := func(name string) []string { return []string{signalPrefix + name, "OTEL_EXPORTER_OTLP_" + name} }
	get := func(name string) (value, from string) {
		for _, from = range names(name) {
			if value = env.text(from); value != "" {
				break
			}
		}
		return value, from
	}
	c.timeout = time.Duration(env.number(names("TIMEOUT"), 0, defaultExportTimeoutMillis)) * time.Millisecond
	c.gzip = env.choice(names("COMPRESSION"), "gzip", "none") == "gzip"
	c.grpc = env.choice(names("PROTOCOL"), "http/protobuf", "grpc") == "grpc"
	headers, from := get("HEADERS")
	for _, h := range strings.Split(headers, ",") {
		_, value, found := strings.Cut(h, "=")
		if _, err := url.PathUnescape(value); strings.TrimSpace(h) != "" && (!found || err != nil) {
			return c, fmt.Errorf("%s must be NAME=VALUE[,…]", from) // do not quote the value, which holds secrets
		}
	}
	if err := checkCertificates(get); err != nil {
		return c, err
	}
	endpoint, from := get("ENDPOINT")
	u, err := url.Parse(endpoint)
	switch hasScheme := err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https"); {
	case endpoint == "" && c.grpc:
		c.url = "http://localhost:4317"
	case endpoint == "":
		c.url = "http://localhost:4318/v1/" + signal
	case c.grpc && !hasScheme:
		c.insecure = env.boolean(names("INSECURE")...)
		if !c.setGRPCEndpoint(endpoint) {
			return c, fmt.Errorf("%s is %q: must be HOST:PORT or a URL such as http://collector:4317", from, endpoint)
		}
	case !hasScheme:
		return c, fmt.Errorf("%s is %q: must be a URL such as http://collector:4318", from, endpoint)
	case !c.grpc && !strings.HasPrefix(from, signalPrefix): // a signal-specific endpoint is used as is
		c.url = u.JoinPath("v1", signal).String()
	default:
		c.url = u.String()
	}
	return c, nil
}

// setGRPCEndpoint sets the destination from HOST[:PORT], where the port defaults to 443, or from a gRPC target with a
// resolver prefix. It reports whether endpoint is valid.
func (c *collector) setGRPCEndpoint(endpoint string) bool {
	resolver, _, _ := strings.Cut(endpoint, ":")
	isResolver := slices.Contains([]string{"dns", "passthrough", "unix", "unix-abstract"}, resolver)
	if isResolver && strings.Contains(endpoint, "/") {
		c.url, c.isGRPCTarget, c.insecure = endpoint, true, c.insecure || strings.HasPrefix(resolver, "unix")
		return true
	}
	if !strings.Contains(endpoint, ":") {
		endpoint += ":443"
	}
	host, port, err := net.SplitHostPort(endpoint)
	_, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || portErr != nil || host == "" || strings.ContainsAny(host, "/ ") {
		return false
	}
	c.url = map[bool]string{true: "http://", false: "https://"}[c.insecure] + endpoint
	return true
}

// checkCertificates checks that the configured CA file and client key pair can be loaded.
func checkCertificates(get func(string) (value, from string)) error {
	if file, from := get("CERTIFICATE"); file != "" {
		pem, err := os.ReadFile(file)
		if err == nil && !x509.NewCertPool().AppendCertsFromPEM(pem) {
			err = errors.New("no certificate in " + file)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", from, err)
		}
	}
	key, _ := get("CLIENT_KEY")
	if file, from := get("CLIENT_CERTIFICATE"); file != "" || key != "" {
		if _, err := tls.LoadX509KeyPair(file, key); err != nil {
			return fmt.Errorf("%s: %w", from, err)
		}
	}
	return nil
}

// LogTo routes OpenTelemetry's process-wide log output and errors to logger.
func LogTo(logger *slog.Logger) {
	otel.SetLogger(logr.FromSlogHandler(filteringHandler{logger.Handler()}))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		if !isRedundant(err.Error()) {
			logger.Warn("OpenTelemetry", "err", truncateError(err))
		}
	}))
}

// isRedundant reports whether an OpenTelemetry message is about a variable that we have already reported by name, or
// one that only we can parse, such as the endpoint 10.0.0.5:4317.
func isRedundant(text string) bool {
	prefixes := []string{
		"parse url",
		"parse duration",
		"unsupported sampler: ",
		"parsing sampler argument: ",
		"invalid trace ID ratio: ",
	}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}

// filteringHandler drops the messages for which isRedundant is true.
type filteringHandler struct{ slog.Handler }

func (u filteringHandler) Handle(ctx context.Context, r slog.Record) error {
	if isRedundant(r.Message) {
		return nil
	}
	return u.Handler.Handle(ctx, r)
}

func (u filteringHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return filteringHandler{u.Handler.WithAttrs(attrs)}
}
func (u filteringHandler) WithGroup(name string) slog.Handler {
	return filteringHandler{u.Handler.WithGroup(name)}
}

// truncateError shortens an error for logging. Exporter errors include the whole response body of an unexpected server.
func truncateError(err error) string {
	return strings.ToValidUTF8(err.Error()[:min(len(err.Error()), 300)], "")
}

// sanitizeUTF8 returns text as valid UTF-8. Clients can send arbitrary bytes, and scrapers and protobuf reject a whole
// message for one invalid string. Each invalid byte becomes U+FFFD followed by its hex value, so distinct inputs stay
// distinct.
func sanitizeUTF8(text string) string {
	if !strings.ContainsRune(text, utf8.RuneError) {
		return text
	}
	var all strings.Builder
	for i, r := range text {
		_, size := utf8.DecodeRuneInString(text[i:])
		if r != utf8.RuneError {
			all.WriteRune(r)
			continue
		}
		for _, b := range []byte(text[i : i+size]) { // three bytes for a literal U+FFFD
			fmt.Fprintf(&all, "\uFFFD%02x", b)
		}
	}
	return all.String()
}

func (c collector) newSpanExporter(ctx context.Context) (sdktrace.SpanExporter, error) {
	if !c.grpc {
		options := []otlptracehttp.Option{
			otlptracehttp.WithEndpointURL(c.url),
			otlptracehttp.WithTimeout(c.timeout),
			otlptracehttp.WithRetry(otlptracehttp.RetryConfig{
				Enabled:         true,
				InitialInterval: initialBackoff,
				MaxInterval:     maxRetryTime,
				MaxElapsedTime:  maxRetryTime,
			}),
		}
		if c.gzip {
			options = append(options, otlptracehttp.WithCompression(otlptracehttp.GzipCompression))
		}
		return otlptracehttp.New(ctx, options...)
	}
	options := []otlptracegrpc.Option{
		otlptracegrpc.WithTimeout(c.timeout),
		otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig{
			Enabled:         true,
			InitialInterval: initialBackoff,
			MaxInterval:     maxRetryTime,
			MaxElapsedTime:  maxRetryTime,
		}),
	}
	if !c.isGRPCTarget {
		options = append(options, otlptracegrpc.WithEndpointURL(c.url))
	} else if options = append(options, otlptracegrpc.WithEndpoint(c.url)); c.insecure {
		options = append(options, otlptracegrpc.WithInsecure())
	}
	if c.gzip {
		options = append(options, otlptracegrpc.WithCompressor("gzip"))
	}
	return otlptracegrpc.New(ctx, options...)
}

// newMetricExporter returns an exporter that does not retry, because the next push follows soon.
func (c collector) newMetricExporter(ctx context.Context) (sdkmetric.Exporter, error) {
	if !c.grpc {
		options := []otlpmetrichttp.Option{
			otlpmetrichttp.WithEndpointURL(c.url),
			otlpmetrichttp.WithTimeout(c.timeout),
			otlpmetrichttp.WithRetry(otlpmetrichttp.RetryConfig{}),
		}
		if c.gzip {
			options = append(options, otlpmetrichttp.WithCompression(otlpmetrichttp.GzipCompression))
		}
		return otlpmetrichttp.New(ctx, options...)
	}
	options := []otlpmetricgrpc.Option{
		otlpmetricgrpc.WithTimeout(c.timeout),
		otlpmetricgrpc.WithRetry(otlpmetricgrpc.RetryConfig{}),
	}
	if !c.isGRPCTarget {
		options = append(options, otlpmetricgrpc.WithEndpointURL(c.url))
	} else if options = append(options, otlpmetricgrpc.WithEndpoint(c.url)); c.insecure {
		options = append(options, otlpmetricgrpc.WithInsecure())
	}
	if c.gzip {
		options = append(options, otlpmetricgrpc.WithCompressor("gzip"))
	}
	return otlpmetricgrpc.New(ctx, options...)
}
