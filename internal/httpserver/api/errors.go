package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
)

const (
	// messageCharsMax limits an error message or warning, which may quote the request.
	messageCharsMax = 2000
	// warningsMax limits the warnings of a response.
	warningsMax = 20
)

// httpError is an error with its own status and code.
type httpError struct {
	status        int
	code, message string
}

func (e *httpError) Error() string { return e.message }

func newError(status int, code, format string, args ...any) error {
	return &httpError{status, code, fmt.Sprintf(format, args...)}
}

var errShuttingDown = newError(http.StatusServiceUnavailable, kerr.BrokerNotAvailable.Message, "the node is shutting down")

func badRequest(format string, args ...any) error {
	return newError(http.StatusBadRequest, kerr.InvalidRequest.Message, format, args...)
}

// WriteError sends an error response in the format of the API.
func WriteError(w http.ResponseWriter, status int, code, message string) {
	protect(w.Header())
	if status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	_ = writeJSON(w, status, map[string]map[string]string{"error": {"code": code, "message": bounded(message)}}) // strings always encode
}

// classify returns the response for a handler's error.
func classify(err error) *httpError {
	if own, ok := errors.AsType[*httpError](err); ok {
		return own
	}
	message := err.Error()
	if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok && len(shards.Errs) > 0 {
		err = shards.Errs[0].Err
	}
	kafka, _ := errors.AsType[*kerr.Error](err)
	switch {
	case kafka != nil:
	case errors.Is(err, adminclient.ErrNoLeader):
		kafka = kerr.LeaderNotAvailable
	case errors.Is(err, adminclient.ErrNoCoordinator), errors.Is(err, adminclient.ErrNoTransactionCoordinator):
		kafka = kerr.CoordinatorNotAvailable
	case errors.Is(err, adminclient.ErrTimedOut), adminclient.TimedOut(err):
		kafka = kerr.RequestTimedOut
	case errors.Is(err, adminclient.ErrUnreachable), adminclient.IsUnreachable(err), errors.Is(err, io.ErrClosedPipe),
		errors.Is(err, adminclient.ErrInterrupted), errors.Is(err, context.Canceled), errors.Is(err, kgo.ErrClientClosed):
		kafka = kerr.BrokerNotAvailable
	default:
		kafka = kerr.UnknownServerError
	}
	return &httpError{statusOf(kafka), kafka.Message, message}
}

// statusOf returns the status for a Kafka error. A retriable error gets one that HTTP clients retry.
func statusOf(err *kerr.Error) int {
	switch err {
	case kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.TopicDeletionDisabled:
		return http.StatusForbidden
	case kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.GroupIDNotFound:
		return http.StatusNotFound
	case kerr.TopicAlreadyExists, kerr.NonEmptyGroup, kerr.OffsetOutOfRange, kerr.ReassignmentInProgress:
		return http.StatusConflict
	case kerr.MessageTooLarge, kerr.RecordListTooLarge:
		return http.StatusRequestEntityTooLarge
	case kerr.ThrottlingQuotaExceeded:
		return http.StatusTooManyRequests
	case kerr.UnknownServerError:
		return http.StatusInternalServerError
	case kerr.RequestTimedOut:
		return http.StatusGatewayTimeout
	}
	if err.Retriable || err == kerr.BrokerNotAvailable {
		return http.StatusServiceUnavailable
	}
	return http.StatusBadRequest
}

// warnings returns a warning for each line of err, or nil if err is nil.
func warnings(err error) []string {
	if err == nil {
		return nil
	}
	lines := strings.Split(err.Error(), "\n")
	if len(lines) > warningsMax {
		lines = append(lines[:warningsMax-1], fmt.Sprintf("and %d more", len(lines)-warningsMax+1))
	}
	for i, line := range lines {
		lines[i] = bounded(line)
	}
	return lines
}

func bounded(text string) string { return fmt.Sprintf("%.*s", messageCharsMax, text) }
