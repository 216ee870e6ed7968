package serve

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// faultyFS panics in the first read that a Fetch handler makes of an existing file.
type faultyFS struct {
	vfs.FS
	struck atomic.Bool
}

func (fs *faultyFS) Open(name string) (vfs.File, error) {
	f, err := fs.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return faultyFile{f, fs}, nil
}

type faultyFile struct {
	vfs.File
	fs *faultyFS
}

func (f faultyFile) ReadAt(p []byte, at int64) (int, error) {
	if bytes.Contains(debug.Stack(), []byte("server/fetch.")) && !f.fs.struck.Swap(true) {
		panic("planted")
	}
	return f.File.ReadAt(p, at)
}

// httpBody returns the body of a URL, or "" after an error.
func httpBody(url string) string {
	response, err := http.Get(url)
	if err != nil {
		return ""
	}
	defer response.Body.Close()

	body, _ := io.ReadAll(response.Body)
	return string(body)
}

// whileServing calls f while `oncemq serve` runs in this process, and then stops the broker.
func whileServing(t *testing.T, fs vfs.FS, dir string, f func(connect func() *kafkatest.Client, url string)) {
	kafka, kafkaErr := brokerproc.FreeAddr()
	web, webErr := brokerproc.FreeAddr()
	if kafkaErr != nil || webErr != nil {
		t.Fatal(kafkaErr, webErr)
	}

	cmd := Command(Process{FS: fs, Exit: func(_ *slog.Logger, err error) { t.Error(err) }})
	cmd.SetArgs([]string{"--data", dir, "--listen", kafka, "--http", web, "--log-level", "error"})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- cmd.ExecuteContext(ctx) }()

	for httpBody("http://"+web+"/readyz") != "ok\n" {
		select {
		case err := <-ended:
			t.Fatalf("the broker did not start: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
	}

	f(func() *kafkatest.Client {
		conn, err := net.Dial("tcp", kafka)
		if err != nil {
			t.Fatal(err)
		}
		c := kafkatest.NewClient(t, conn)
		t.Cleanup(c.Close)
		return c
	}, "http://"+web)

	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

// awaitLeader waits until partition t-0 serves a fetch at its end, which reads no file.
func awaitLeader(c *kafkatest.Client) {
	for kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.Fetch(12, 1)).Topics[0].Partitions[0].ErrorCode == kerr.NotLeaderForPartition.Code {
		<-time.After(10 * time.Millisecond)
	}
}

func TestBrokerSurvivesPanicInFetch(t *testing.T) {
	dir := t.TempDir()
	whileServing(t, vfs.OS(), dir, func(connect func() *kafkatest.Client, _ string) {
		c := connect()
		kafkatest.RoundTrip(c, kafkatest.CreateTopics(7, func(topic *kmsg.CreateTopicsRequestTopic) { topic.Topic = "t" }))
		kafkatest.RoundTrip(c, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "payment")))
	})

	// After a restart, the record is only on the disk.
	whileServing(t, &faultyFS{FS: vfs.OS()}, dir, func(connect func() *kafkatest.Client, url string) {
		c := connect()
		awaitLeader(c)
		c.Send(kafkatest.Fetch(12, 0))
		c.WantClosed()

		fetched := kafkatest.Ask[*kmsg.FetchResponse](connect(), kafkatest.Fetch(12, 0)).Topics[0].Partitions[0]
		if !bytes.Contains(fetched.RecordBatches, []byte("payment")) {
			t.Errorf("the next fetch returned %+v, want the record", fetched)
		}
		if want := `oncemq_panics_recovered_total{in="kafka"} 1`; !strings.Contains(httpBody(url+"/metrics"), want) {
			t.Errorf("the metrics lack %s", want)
		}
	})
}
