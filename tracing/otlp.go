package tracing

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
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
	"google.golang.org/grpc/credentials"
)

// An export that a busy collector refuses is retried, first after initialBackoff. After maxRetryTime the spans are dropped
// and the failure is logged, unless the collector has asked for a delay.
const (
	initialBackoff = time.Second
	maxRetryTime   = 10 * time.Second
)

// collector is the destination for spans or metrics. The SDK's exporters read the OTEL_EXPORTER_OTLP_ variables, but
// we pass them the endpoint: they replace one that they cannot parse, such as 10.0.0.5:4317, with localhost, and let
// the INSECURE variable turn off TLS for an https URL.
type collector struct {
	grpc         bool
	url          string      // without credentials or query, so it can be logged
	isGRPCTarget bool        // url is a gRPC target such as dns:///collector:4317
	insecure     bool        // no TLS; for a URL, the scheme decides instead
	tls          *tls.Config // nil unless there is a client certificate
}

// newCollector returns the collector for a signal, "traces" or "metrics". Its errors do not quote the endpoint or the
// headers, which can hold secrets.
func newCollector(env environment, signal string) (c collector, err error) {
	signalPrefix := "OTEL_EXPORTER_OTLP_" + strings.ToUpper(signal) + "_"
	variable := func(suffix string) string {
		if getenv(signalPrefix+suffix) != "" {
			return signalPrefix + suffix
		}
		return "OTEL_EXPORTER_OTLP_" + suffix
	}
	protocols := []string{"http/protobuf", "grpc"}
	if signal == "traces" { // the SDK reads the variable too, but has no JSON for metrics
		protocols = append(protocols, "http/json")
	}
	c.grpc = slices.Contains(environment{env.log.With("signal", signal)}.choices(variable("PROTOCOL"), protocols...), "grpc")
	from := variable("ENDPOINT")
	endpoint := getenv(from)
	u, err := url.Parse(endpoint)
	switch hasScheme := err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https"); {
	case endpoint == "" && c.grpc:
		c.url = "http://localhost:4317"
	case endpoint == "":
		c.url = "http://localhost:4318/v1/" + signal
	case c.grpc && !hasScheme:
		c.insecure = env.boolean(variable("INSECURE"))
		if !c.setGRPCEndpoint(endpoint) {
			return c, fmt.Errorf("%s must be HOST:PORT or a URL such as http://collector:4317", from)
		}
	case !hasScheme:
		return c, fmt.Errorf("%s must be a URL such as http://collector:4318", from)
	default:
		if !c.grpc && !strings.HasPrefix(from, signalPrefix) { // a signal-specific endpoint is used as is
			u = u.JoinPath("v1", signal)
		}
		c.url = (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String() // all that the exporters use
	}
	if err := checkHeaders(variable); err != nil {
		return c, err
	}
	c.tls, err = loadTLS(variable, env.log)
	return c, err
}

// failureHint returns the advice for a failed export. The error of a wrong protocol is unreadable, so it names that.
func (c collector) failureHint() string {
	protocol, other, otherPort := "http/protobuf", "grpc", ":4317"
	if c.grpc {
		protocol, other, otherPort = "grpc", "http/protobuf", ":4318"
	}

	if strings.Contains(c.url+"/", otherPort+"/") {
		return fmt.Sprintf("the sidecar sends %s, but that port usually expects %s: set OTEL_EXPORTER_OTLP_PROTOCOL=%s",
			protocol, other, other)
	}
	return fmt.Sprintf("check the collector, and that it accepts %s at that port (OTEL_EXPORTER_OTLP_PROTOCOL); "+
		"consumer groups and Kafka traffic are not affected", protocol)
}

// setGRPCEndpoint sets the destination from HOST[:PORT], where the port defaults to 443, or from a gRPC target with a
// resolver prefix. It reports whether endpoint is valid.
func (c *collector) setGRPCEndpoint(endpoint string) bool {
	resolver, _, _ := strings.Cut(endpoint, ":")
	isResolver := slices.Contains([]string{"dns", "passthrough", "unix", "unix-abstract"}, resolver)
	if isResolver && strings.Contains(endpoint, "/") {
		c.url = endpoint
		c.isGRPCTarget = true
		if strings.HasPrefix(resolver, "unix") {
			c.insecure = true
		}
		return true
	}
	if !strings.Contains(endpoint, ":") {
		endpoint += ":443"
	}
	host, port, err := net.SplitHostPort(endpoint)
	_, portErr := strconv.ParseUint(port, 10, 16)
	if err != nil || portErr != nil || host == "" || strings.ContainsAny(host, "/@ ") {
		return false
	}
	c.url = map[bool]string{true: "http://", false: "https://"}[c.insecure] + endpoint
	return true
}

// checkHeaders returns an error for invalid headers. The SDK would export without them.
func checkHeaders(variable func(suffix string) string) error {
	for h := range strings.SplitSeq(getenv(variable("HEADERS")), ",") {
		_, value, found := strings.Cut(h, "=")
		if _, err := url.PathUnescape(value); strings.TrimSpace(h) != "" && (!found || err != nil) {
			return fmt.Errorf("%s must be NAME=VALUE[,…]", variable("HEADERS"))
		}
	}
	return nil
}

// LogTo routes OpenTelemetry's process-wide warnings and errors to logger.
func LogTo(logger *slog.Logger) {
	log := sdkLog{&Warnings{Logger: logger}}
	otel.SetLogger(logr.New(log))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		if !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) { // Close stopped waiting
			log.Info(0, truncateError(err))
		}
	}))
}

// sdkLog is a logr.LogSink. It drops the fields of the SDK's messages, which quote headers and URLs.
type sdkLog struct{ warnings *Warnings }

func (l sdkLog) Init(logr.RuntimeInfo)          {}
func (l sdkLog) Enabled(level int) bool         { return level <= 1 } // the SDK's warnings
func (l sdkLog) WithValues(...any) logr.LogSink { return l }
func (l sdkLog) WithName(string) logr.LogSink   { return l }

func (l sdkLog) Info(_ int, text string, fields ...any) {
	if len(fields) > 1 && fields[0] == "environment variable" {
		variable := fmt.Sprint(fields[1])

		// newCollector checks the endpoint, and accepts more forms than the SDK.
		if strings.HasSuffix(variable, "_ENDPOINT") {
			return
		}
		text = variable + ": " + text
	}
	l.warnings.WarnLimited(text, 1, "OpenTelemetry", "err", text, "hint", "check the OTEL_ variables")
}

func (l sdkLog) Error(err error, text string, fields ...any) {
	// These errors quote the endpoint or a header, which newCollector checks.
	if !errors.As(err, new(*url.Error)) && !errors.As(err, new(url.EscapeError)) {
		l.Info(0, fmt.Sprintf("%s: %v", text, err), fields...)
	}
}

// truncateError shortens an error for logging. Exporter errors include the whole response body of an unexpected server.
func truncateError(err error) string { return truncate(err.Error()) }

func truncate(text string) string { return strings.ToValidUTF8(text[:min(len(text), 300)], "") }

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
	retry := otlptracehttp.RetryConfig{
		Enabled: true, InitialInterval: initialBackoff, MaxInterval: maxRetryTime, MaxElapsedTime: maxRetryTime,
	}
	if !c.grpc {
		options := []otlptracehttp.Option{otlptracehttp.WithEndpointURL(c.url), otlptracehttp.WithRetry(retry)}
		if c.tls != nil {
			options = append(options, otlptracehttp.WithTLSClientConfig(c.tls))
		}
		return otlptracehttp.New(ctx, options...)
	}

	options := []otlptracegrpc.Option{otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig(retry))}
	if c.tls != nil {
		options = append(options, otlptracegrpc.WithTLSCredentials(credentials.NewTLS(c.tls)))
	}
	if !c.isGRPCTarget {
		options = append(options, otlptracegrpc.WithEndpointURL(c.url))
	} else if options = append(options, otlptracegrpc.WithEndpoint(c.url)); c.insecure {
		options = append(options, otlptracegrpc.WithInsecure())
	}
	return otlptracegrpc.New(ctx, options...)
}

func (c collector) newMetricExporter(ctx context.Context) (sdkmetric.Exporter, error) {
	if !c.grpc {
		options := []otlpmetrichttp.Option{otlpmetrichttp.WithEndpointURL(c.url)}
		if c.tls != nil {
			options = append(options, otlpmetrichttp.WithTLSClientConfig(c.tls))
		}
		return otlpmetrichttp.New(ctx, options...)
	}

	var options []otlpmetricgrpc.Option
	if c.tls != nil {
		options = append(options, otlpmetricgrpc.WithTLSCredentials(credentials.NewTLS(c.tls)))
	}
	switch {
	case !c.isGRPCTarget:
		options = append(options, otlpmetricgrpc.WithEndpointURL(c.url))
	case c.insecure:
		options = append(options, otlpmetricgrpc.WithEndpoint(c.url), otlpmetricgrpc.WithInsecure())
	default:
		options = append(options, otlpmetricgrpc.WithEndpoint(c.url))
	}
	return otlpmetricgrpc.New(ctx, options...)
}
