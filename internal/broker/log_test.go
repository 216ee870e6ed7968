package broker_test

import (
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// closeLines passes on the log lines about closed connections.
type closeLines chan string

func (c closeLines) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "connection closed") {
		c <- string(line)
	}
	return len(line), nil
}

// A failed produce with acks=0 closes the connection, with the topic's name in the logged reason.
func TestHugeTopicNameMakesABoundedLogLine(t *testing.T) {
	lines, cfg := make(closeLines, 1), testConfig(t)
	cfg.Logger = slog.New(slog.NewTextHandler(lines, nil))
	conn, err := net.Dial("tcp", start(t, cfg).Addr())
	if err != nil {
		t.Fatal(err)
	}
	c := kafkatest.NewClient(t, conn)
	defer c.Close()
	req := kafkatest.Produce(9, 0, map[string][][]byte{kafkatest.Placeholder: {kafkatest.Plain(1, "")}})
	c.Send(kafkatest.Stretch(req, strings.Repeat("\x00", 4<<20)))
	if line := <-lines; len(line) > 2*loglimit.MaxValueBytes || !strings.Contains(line, "topic does not exist") {
		t.Errorf("logged %d bytes, want at most %d with the cause: %.200s", len(line), 2*loglimit.MaxValueBytes, line)
	}
}
