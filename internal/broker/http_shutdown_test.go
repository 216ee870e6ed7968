package broker_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
)

// httpConn is a connection on which a test sends a request in parts.
type httpConn struct {
	net.Conn
	t      *testing.T
	reader *bufio.Reader
}

func dialHTTP(t *testing.T, b *broker.Broker) *httpConn {
	t.Helper()
	conn, err := net.Dial("tcp", b.HTTPAddr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &httpConn{Conn: conn, t: t, reader: bufio.NewReader(conn)}
}

// post sends the header of a request, and waits until its handler asks for the body.
func (c *httpConn) post(path string, bodyBytes int) {
	c.t.Helper()
	fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\nExpect: 100-continue\r\n\r\n", path, bodyBytes)
	c.want(http.StatusContinue)
}

// want reads a response, checks its status and returns its body.
func (c *httpConn) want(status int) []byte {
	c.t.Helper()
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		c.t.Fatalf("no response: %v", err)
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status {
		c.t.Fatalf("status %d, error %v, body %.300s; want status %d", response.StatusCode, err, body, status)
	}
	return body
}

func (c *httpConn) createTopic(body string) {
	c.t.Helper()
	c.post("/v1/topics", len(body))
	fmt.Fprint(c, body)
	c.want(http.StatusCreated)
}

// The batch takes several Kafka requests, and only the first has been sent when the shutdown begins.
func TestShutdownFinishesHTTPRequestsInFlight(t *testing.T) {
	t.Parallel()
	inFlight, resumed := make(chan struct{}), make(chan struct{})
	arrive, resume := sync.OnceFunc(func() { close(inFlight) }), sync.OnceFunc(func() { close(resumed) })
	defer resume()
	cfg := testConfig(t)
	cfg.DropProduceResponse = func() bool {
		arrive()
		<-resumed
		return false
	}
	b := start(t, cfg)
	client := dialHTTP(t, b)
	client.createTopic(`{"topic":"t","partition_count":1,"configs":{"max.message.bytes":"1000"}}`)

	const records = 4
	record := `{"value":"` + strings.Repeat("x", 600) + `"}`
	body := `{"records":[` + strings.Repeat(record+",", records-1) + record + `]}`
	client.post("/v1/topics/t/records/batch", len(body))
	fmt.Fprint(client, body)
	<-inFlight

	go b.Close()
	for status := 0; status != http.StatusServiceUnavailable; {
		status, _ = httpGet(t, b, "/v1/listeners")
	}
	resume()

	var result struct{ Stored int }
	if err := json.Unmarshal(client.want(http.StatusOK), &result); err != nil || result.Stored != records {
		t.Errorf("stored %d records, error %v; want %d", result.Stored, err, records)
	}
}
