package api

import (
	"context"
	"errors"
	"net"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/server/request"
)

// codeOutcomeUnknown is the error code of a record that may be stored.
const codeOutcomeUnknown = "OUTCOME_UNKNOWN"

func recordRoutes() []route {
	produceParams := append([]string{"keep_partitions"}, encodingParams...)
	return []route{
		{http.MethodGet, "/v1/topics/{topic}/records", []string{"partition", "from", "cursor", "limit", "wait_ms", "isolation_level", "raw_keys"}, readRecords},
		{http.MethodPost, "/v1/topics/{topic}/records", produceParams, produceRecord},
		{http.MethodPost, "/v1/topics/{topic}/records/batch", produceParams, produceBatch},
		{http.MethodGet, "/v1/topics/{topic}/partitions/{partition}/records/{offset}/value", []string{"isolation_level", "decode"}, downloadValue},
	}
}

func (c *call) produceCaller() *produce.Caller {
	return &produce.Caller{
		Identity: identityOf(c.caller),
		Borrow: func(ctx context.Context, node int32) (kmsg.Requestor, func(), error) {
			return c.api.produce.borrow(ctx, c.caller, node)
		},
	}
}

func (c *call) scanCaller() *scan.Caller {
	return &scan.Caller{
		Dial: func(ctx context.Context, node int32) (net.Conn, error) {
			conn, err := c.api.cfg.Dial(ctx, c.caller, request.NodeAddress(node))
			if err != nil {
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
			}
			return conn, nil
		},
	}
}

// fetchSpan is a recordclient.FetchFunc that stays within the node's memory budgets.
func (c *call) fetchSpan(ctx context.Context, t *recordclient.Topic, span *recordclient.Span, visit recordclient.Visitor) {
	scanner := c.api.source.NewScanner(c.scanCaller(), true)
	defer scanner.Close()

	scanner.Metadata = t
	scanner.Scan(ctx, []*recordclient.Span{span}, 0, visit)
}

// recordError gives the errors of reading and writing records their status. A status that
// curl --retry retries is used only where a retry can succeed.
func recordError(err error) error {
	for _, e := range []struct {
		err    error
		status int
		code   string
	}{
		{recordclient.ErrOutcomeUnknown, http.StatusGatewayTimeout, codeOutcomeUnknown}, // it may wrap any other
		{produce.ErrNotStored, http.StatusServiceUnavailable, "NOT_STORED"},
		{recordclient.ErrKeyIgnored, http.StatusUnprocessableEntity, "IDEMPOTENCY_KEY_IGNORED"},
		{recordclient.ErrKeyConflict, http.StatusUnprocessableEntity, "IDEMPOTENCY_KEY_CONFLICT"},
		{recordclient.ErrNoTopic, http.StatusNotFound, kerr.UnknownTopicOrPartition.Message},
		{recordclient.ErrNoPartition, http.StatusNotFound, kerr.UnknownTopicOrPartition.Message},
		{recordclient.ErrRecreated, http.StatusConflict, kerr.UnknownTopicID.Message},
		{scan.ErrNoRecord, http.StatusNotFound, "RECORD_NOT_FOUND"},
		{scan.ErrUnreadable, http.StatusUnprocessableEntity, kerr.CorruptMessage.Message},
		{scan.ErrUnavailable, http.StatusServiceUnavailable, kerr.LeaderNotAvailable.Message},
	} {
		if errors.Is(err, e.err) {
			return newError(e.status, e.code, "%v", err)
		}
	}
	return err
}
