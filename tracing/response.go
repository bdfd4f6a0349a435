package tracing

import (
	"log/slog"
	"reflect"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
)

// OpenTelemetry's exporters reveal a collector's response only in errors of internal types, so this file reads their
// fields by name. response_test.go fails if an update renames one.

// maxRequestedDelay keeps one wrong response from ending all exports.
const maxRequestedDelay = time.Hour

// requestedDelay returns the Retry-After or gRPC RetryInfo with which an export has failed, or 0.
func requestedDelay(err error) time.Duration {
	var delay time.Duration
	if field := errorField(err, "throttle"); field.CanInt() {
		delay = time.Duration(field.Int())
	}
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.RetryInfo); ok {
			delay = info.GetRetryDelay().AsDuration()
		}
	}
	return min(max(0, delay), maxRequestedDelay)
}

// remarks handles the partial successes in which a collector has rejected nothing.
type remarks struct{ first sync.Once }

// filter returns err, unless it is such a remark. It logs the first one.
func (r *remarks) filter(err error, logger *slog.Logger) error {
	rejected := errorField(err, "RejectedItems")
	if !rejected.CanInt() || rejected.Int() != 0 {
		return err
	}
	r.first.Do(func() {
		logger.Info("collector accepted an export with a remark",
			"remark", truncate(errorField(err, "ErrorMessage").String()))
	})
	return nil
}

// errorField returns a field of the first error in err's tree that has it, or the zero Value.
func errorField(err error, name string) reflect.Value {
	if value := reflect.ValueOf(err); value.Kind() == reflect.Struct {
		if field := value.FieldByName(name); field.IsValid() {
			return field
		}
	}

	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		return errorField(wrapper.Unwrap(), name)
	case interface{ Unwrap() []error }:
		for _, wrapped := range wrapper.Unwrap() {
			if field := errorField(wrapped, name); field.IsValid() {
				return field
			}
		}
	}
	return reflect.Value{}
}
