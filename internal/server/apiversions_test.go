package server_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestApiVersions(t *testing.T) {
	var listed []string
	for _, key := range server.ServedKeys() {
		if !server.IsTransactional(key) {
			oldest, newest := key.Versions()
			listed = append(listed, fmt.Sprintf("%d:%d-%d", key, oldest, newest))
		}
	}
	want := strings.Join(listed, " ")
	rows := func(resp *kmsg.ApiVersionsResponse) string {
		var s []string
		for _, k := range resp.ApiKeys {
			s = append(s, fmt.Sprintf("%d:%d-%d", k.ApiKey, k.MinVersion, k.MaxVersion))
		}
		return strings.Join(s, " ")
	}
	servertest.Run(t, server.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 4; v++ {
			req := kmsg.NewPtrApiVersionsRequest()
			req.Version, req.ClientSoftwareName, req.ClientSoftwareVersion = v, "franz-go", "v1.22.3"
			resp := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, req)
			if got := rows(resp); resp.ErrorCode != 0 || got != want {
				t.Errorf("v%d: error %d, versions %s; want no error and the dispatch table", v, resp.ErrorCode, got)
			}
			for _, word := range []string{"", "-a", "a-", ".", "a b", "a\n", "ü"} {
				req.ClientSoftwareVersion = word
				resp := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, req)
				if rejected := resp.ErrorCode == 42 && len(resp.ApiKeys) == 0; rejected != (v >= 3) {
					t.Errorf("v%d: software version %q: error = %d, want 42 from v3 and none before", v, word, resp.ErrorCode)
				}
			}
		}
		// A newer version gets a v0 response with the supported ApiVersions versions.
		for _, v := range []int16{5, 9, 32767} {
			// the body is arbitrary
			c.Raw <- []byte{0, 0, 0, 11, 0, 18, byte(v >> 8), byte(v), 0, 0, 0, 9, 1, 2, 3}
			body, err := c.ReceiveFrame()
			if err != nil {
				t.Fatal(err)
			}
			resp := kmsg.NewPtrApiVersionsResponse()
			if err := resp.ReadFrom(body[4:]); err != nil || body[3] != 9 || resp.ErrorCode != 35 || rows(resp) != "18:0-4" || len(body) != 4+2+4+6 {
				t.Errorf("v%d: %x, %v", v, body, err)
			}
		}
	})
}
