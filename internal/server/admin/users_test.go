package admin_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

type upsertion = kmsg.AlterUserSCRAMCredentialsRequestUpsertion

// alterUsers returns each result as user:code.
func alterUsers(c *kafkatest.Client, deletions *kmsg.AlterUserSCRAMCredentialsRequest, upsertions ...upsertion) string {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	if req.Upsertions = upsertions; deletions != nil {
		req.Deletions = deletions.Deletions
	}
	var results []string
	for _, r := range kafkatest.Ask[*kmsg.AlterUserSCRAMCredentialsResponse](c, req).Results {
		if results = append(results, fmt.Sprintf("%.10s:%d", r.User, r.ErrorCode)); (r.ErrorCode == 0) != (r.ErrorMessage == nil) {
			c.T.Errorf("result %+v has a code without a message, or the reverse", r)
		}
	}
	return strings.Join(results, " ")
}

// describeUsers returns the top-level code, and each result as user:code/mechanism=iterations.
func describeUsers(c *kafkatest.Client, names ...string) string {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	resp := kafkatest.Ask[*kmsg.DescribeUserSCRAMCredentialsResponse](c, req)
	text := fmt.Sprint(resp.ErrorCode)
	for _, r := range resp.Results {
		text += fmt.Sprintf(" %s:%d", r.User, r.ErrorCode)
		for _, info := range r.CredentialInfos {
			text += fmt.Sprintf("/%d=%d", info.Mechanism, info.Iterations)
		}
	}
	return text
}

func TestUserScramCredentials(t *testing.T) {
	set := func(name string, m scram.Mechanism, iterations int32) upsertion {
		return upsertion{Name: name, Mechanism: int8(m), Iterations: iterations, Salt: []byte("salt"), SaltedPassword: make([]byte, m.Size())}
	}
	servertest.Run(t, server.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		want := func(got, want string) {
			t.Helper()
			if got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		want(describeUsers(c), "0")
		want(alterUsers(c, nil, set("b", 2, 16384), set("a", 1, 4096), set("b", 1, 5000)), "b:0 a:0")
		const both = "0 a:0/1=4096 b:0/1=5000/2=16384"
		want(describeUsers(c), both)
		want(describeUsers(c, "b", "x", "a", "b"), "0 b:92 x:91 a:0/1=4096")

		noSalt, hugeSalt, shortKey := set("c", 1, 4096), set("d", 1, 4096), set("e", 2, 4096)
		noSalt.Salt, hugeSalt.Salt, shortKey.SaltedPassword = nil, make([]byte, 257), make([]byte, 32)
		want(alterUsers(c, nil, noSalt, hugeSalt, shortKey, set("f", 1, 4095), set("g", 1, 16385), set("h", 0, 4096)), "c:93 d:93 e:93 f:93 g:93 h:33")
		for _, name := range []string{"", "ANONYMOUS", "*", "a\n", "\xff", strings.Repeat("n", 256)} {
			want(alterUsers(c, nil, set(name, 1, 4096)), fmt.Sprintf("%.10s:93", name))
		}
		want(alterUsers(c, kafkatest.DeletePassword("a", 1), set("a", 1, 4097), set("b", 1, 4097), set("b", 1, 4097)), "a:92 b:92")
		want(alterUsers(c, kafkatest.DeletePassword("a", 2), set("a", 1, 4097), set("b", 1, 4097), set("b", 2, 1)), "a:91 b:93")
		want(alterUsers(c, kafkatest.DeletePassword("x", 1)), "x:91")
		want(describeUsers(c), both)

		want(alterUsers(c, kafkatest.DeletePassword("a", 1), set("a", 2, 4097)), "a:0")
		want(alterUsers(c, kafkatest.DeletePassword("b", 1, 2)), "b:0")
		want(describeUsers(c), "0 a:0/2=4097")

		h.Node.ChangeErr, h.Node.RefreshFunc = context.DeadlineExceeded, func() error { return context.DeadlineExceeded }
		want(alterUsers(c, nil, set("a", 1, 4096)), "a:7")
		want(describeUsers(c, "x"), "7")
	})
}
