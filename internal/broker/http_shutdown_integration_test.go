//go:build integration

package broker_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestShutdownEndsRequestsOfSlowHTTPClients(t *testing.T) {
	t.Parallel()
	b := start(t, testConfig(t))
	silent, halfHeader, halfBody := dialHTTP(t, b), dialHTTP(t, b), dialHTTP(t, b)
	fmt.Fprint(halfHeader, "GET /v1/topics HT")
	halfBody.createTopic(`{"topic":"t","partition_count":1}`)
	halfBody.post("/v1/topics/t/records", 100)
	fmt.Fprint(halfBody, `{"value":`)

	if err := b.Close(); err != nil {
		t.Fatal(err)
	}

	if body := halfBody.want(http.StatusServiceUnavailable); !strings.Contains(string(body), "shutting down") {
		t.Errorf("response = %s, want the shutdown as its cause", body)
	}
	for _, c := range []*httpConn{silent, halfHeader} {
		if rest, _ := io.ReadAll(c); len(rest) > 0 {
			t.Errorf("a client without a request got %q", rest)
		}
	}
}
