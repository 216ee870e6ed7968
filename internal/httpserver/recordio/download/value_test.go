package download

import (
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakeleader"
)

// A batch that is too large for the memory of reads shares that of producers, and gives way to them.
func TestStalledDownloadYieldsToProducer(t *testing.T) {
	b := make([]byte, batch.HeaderSize)
	b = record.Append(b, 0, nil, make([]byte, record.UsualBytesMax))
	batch.PutHeader(b, 1, 1)
	b = codectest.Codecs[1].Compress(b)
	h, _ := batch.ParseHeader(b)
	synctest.Test(t, func(t *testing.T) {
		shared := request.NewDecompressors(memlimit.Plan{})
		source := scan.NewSource(1, 16<<20, shared, time.Now)
		caller := &scan.Caller{Dial: fakeleader.Dial(t, b)}

		var copying sync.WaitGroup
		defer copying.Wait()
		client, w := io.Pipe()
		disconnect := func() { _ = client.Close() }
		defer disconnect()
		time.AfterFunc(time.Minute, disconnect)
		copying.Go(func() {
			err := CopyValue(t.Context(), source, caller, Location{Topic: "t"}, func(int) io.Writer { return w })
			if !errors.Is(err, io.ErrClosedPipe) {
				t.Errorf("CopyValue = %v, want the error of the client", err)
			}
		})
		synctest.Wait()

		began := time.Now()
		err := shared.Decompress(nil, b, h, func([]byte) error { return nil })
		if waited := time.Since(began); err != nil || waited != holdTurn {
			t.Errorf("the producer waited %v, want %v; error: %v", waited, holdTurn, err)
		}
	})
}
