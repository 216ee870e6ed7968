package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/download"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

const (
	// downloadsMax limits the downloads in flight.
	downloadsMax = 64
	// downloadPauseMax is how long a client may take for each part of a download.
	downloadPauseMax = 30 * time.Second
)

// downloadValue lasts as long as its client keeps reading, so downloads have a limit of their own.
func downloadValue(c *call) (any, error) {
	topic := c.r.PathValue("topic")
	partition, partitionErr := strconv.ParseUint(c.r.PathValue("partition"), 10, 31)
	offset, offsetErr := strconv.ParseUint(c.r.PathValue("offset"), 10, 62)
	if partitionErr != nil || offsetErr != nil {
		return nil, badRequest("the partition and the offset must be numbers of at least 0")
	}
	uncommitted, isolationErr := c.readsUncommitted()
	schemas, decodeErr := c.requestedSchemas()
	if err := cmp.Or(isolationErr, decodeErr); err != nil {
		return nil, err
	}
	if err := c.await(c.api.downloads, 1); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(c.api.drainer.waiting, cancel)()
	var begun bool
	value := newReading(topic, "").add(int32(partition), int64(offset))
	begin := func(contentType, extension string, size int) {
		begun = true
		c.auditRead(value)
		c.w.Header().Set("Content-Type", contentType)
		c.w.Header().Set("Content-Length", strconv.Itoa(size))
		c.w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%d-%d.%s"`, topic, partition, offset, extension))
	}

	at := download.Location{Topic: topic, Partition: int32(partition), Offset: int64(offset), Uncommitted: uncommitted}
	var err error
	if schemas == nil {
		err = download.CopyValue(ctx, c.api.source, c.scanCaller(), at, func(size int) io.Writer {
			begin("application/octet-stream", "bin", size)
			return downloadWriter{c, ctx}
		})
	} else {
		var text string
		text, err = download.DecodeValue(c.ctx, c.api.source, c.scanCaller(), at, schemas, c.reserveLargeRecord)
		if err == nil {
			begin("application/json", "json", len(text))
			_, _ = io.WriteString(c.w, text) // the client has gone
		}
	}
	switch {
	case begun: // after an error the body is shorter than announced, which closes the connection
		return nil, nil
	case errors.Is(err, download.ErrNullValue):
		c.auditRead(value)
		c.w.WriteHeader(http.StatusNoContent)
		return nil, nil
	}
	return nil, decodeError(adminclient.AboutTopic(err, kmsg.ACLOperationRead, topic))
}

// requestedSchemas returns the decoder if the parameter decode asks for it, and otherwise nil.
func (c *call) requestedSchemas() (*schemaregistry.Decoder, error) {
	switch decode, err := c.boolParam("decode"); {
	case !decode:
		return nil, err
	case c.api.cfg.Schemas == nil:
		return nil, newError(http.StatusConflict, "NO_SCHEMA_REGISTRY", "decode needs a node that runs with --schema-registry")
	}
	return c.schemas()
}

// decodeError is recordError for a request that must be decoded.
func decodeError(err error) error {
	switch {
	case errors.Is(err, schemaregistry.ErrUnavailable):
		return newError(http.StatusServiceUnavailable, "SCHEMA_REGISTRY_UNAVAILABLE", "%v", err)
	case errors.Is(err, download.ErrNotDecodable):
		return newError(http.StatusUnprocessableEntity, "NOT_DECODABLE", "%v", err)
	}
	return recordError(err)
}

// downloadWriter gives each write its own deadline, and ends it with ctx.
type downloadWriter struct {
	call *call
	ctx  context.Context
}

func (d downloadWriter) Write(b []byte) (int, error) {
	control, now := http.NewResponseController(d.call.w), d.call.api.cfg.Now()
	_ = control.SetWriteDeadline(now.Add(downloadPauseMax)) // otherwise the server's deadline holds
	interrupted := make(chan struct{})
	stop := context.AfterFunc(d.ctx, func() {
		defer close(interrupted)
		_ = control.SetWriteDeadline(now)
	})
	n, err := d.call.w.Write(b)
	if !stop() {
		<-interrupted // control must not be used after the handler has returned
	}
	return n, err
}
