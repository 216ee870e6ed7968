package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/oncemq/oncemq/internal/httpserver/recordio"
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
	uncommitted, err := c.readsUncommitted()
	if err != nil {
		return nil, err
	}
	if err := c.await(c.api.downloads, 1); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	defer context.AfterFunc(c.api.running, cancel)()
	var begun bool
	err = c.api.records.CopyValue(ctx, c.recordCaller(), topic, int32(partition), int64(offset), uncommitted, func(size int) io.Writer {
		begun = true
		c.w.Header().Set("Content-Type", "application/octet-stream")
		c.w.Header().Set("Content-Length", strconv.Itoa(size))
		c.w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%d-%d.bin"`, topic, partition, offset))
		return downloadWriter{c, ctx}
	})
	switch {
	case begun: // after an error the body is shorter than announced, which closes the connection
		return nil, nil
	case errors.Is(err, recordio.ErrNullValue):
		c.w.WriteHeader(http.StatusNoContent)
		return nil, nil
	}
	return nil, recordError(err)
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
