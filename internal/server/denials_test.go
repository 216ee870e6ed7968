package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// wantDenials checks the recent denials, in any order.
func wantDenials(t *testing.T, h *servertest.Harness, describe func(adminapi.Denial) string, want ...string) {
	t.Helper()
	synctest.Wait()
	list, _ := h.Server.RecentDenials(adminapi.DenialsArguments{})
	var got []string
	for _, d := range list {
		got = append(got, describe(d))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("recent denials = %q, want %q", got, want)
	}
}

func TestRecentDenialIsExplainedByTheCurrentACLs(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		describe := func(d adminapi.Denial) string {
			return fmt.Sprint(d.Operation, " ", d.Name, " ", d.Count, " in ", (d.Last-d.First)/1000, " s ", d.Reason, d.DenyACLs, d.NeedsAllow)
		}
		g.produce(kafkatest.Plain(1, "x"))
		time.Sleep(time.Minute)
		g.produce(kafkatest.Plain(1, "x"))
		wantDenials(t, g.Harness, describe, "WRITE t 2 in 60 s no_allow_acl[] true")

		deny := allowing(acl.All, acl.Topic("*"))
		deny[0].Permission = acl.Deny
		g.change(&metadata.CreateACLs{ACLs: deny})
		wantDenials(t, g.Harness, describe, "WRITE t 2 in 60 s deny_acl[deny User:* ALL on all topics] true")
		g.grant(acl.Write, acl.Topic("t"))
		wantDenials(t, g.Harness, describe, "WRITE t 2 in 60 s deny_acl[deny User:* ALL on all topics] false")
		g.change(&metadata.DeleteACLs{ACLs: deny})
		wantDenials(t, g.Harness, describe, "WRITE t 2 in 60 s allowed_now[] false")
	})
}

func TestRemediesOmitARoleThatADenyACLDefeats(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		roles := func(d adminapi.Denial) string {
			text := fmt.Sprint(adminclient.Remedies(d))
			return fmt.Sprint("produce ", strings.Contains(text, "--produce"), ", consume ", strings.Contains(text, "--consume"))
		}
		kafkatest.RoundTrip(g.c, kafkatest.Metadata(9, "t"))
		for op, want := range map[acl.Operation]string{
			acl.Read: "produce true, consume false", acl.Write: "produce false, consume true",
			acl.All: "produce true, consume true", // the first remedy deletes this ACL
		} {
			deny := allowing(op, acl.Topic("t"))
			deny[0].Permission = acl.Deny
			g.change(&metadata.CreateACLs{ACLs: deny})
			wantDenials(t, g.Harness, roles, want)
			g.change(&metadata.DeleteACLs{ACLs: deny})
		}
	})
}

func TestFailedLoginDescribesAnUnsupportedMechanism(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		kafkatest.RoundTrip(s.connect(), &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "GSSAPI"})
		wantDenials(t, s.Harness, func(d adminapi.Denial) string {
			return fmt.Sprint(d.Action, " ", strings.Contains(d.Explanation, "GSSAPI"))
		}, "an unsupported mechanism true")
	})
}

func TestRecentDenialsMarkAuditModeAndOmitProbes(t *testing.T) {
	runGuarded(t, acl.Audit, func(t *testing.T, g *guarded) {
		kafkatest.RoundTrip(g.c, kafkatest.Metadata(9, metadata.TransactionsTopic))
		kafkatest.RoundTrip(g.c, kmsg.NewPtrListPartitionReassignmentsRequest())
		g.produce(kafkatest.Plain(1, "x"))
		g.change(&metadata.SetACLMode{Mode: acl.Enforce})
		g.produce(kafkatest.Plain(1, "x"))
		kafkatest.RoundTrip(g.c, kafkatest.Metadata(9, metadata.OffsetsTopic))
		g.admin(string(adminapi.ReadMetadata), "{}")
		list, _ := g.Server.RecentDenials(adminapi.DenialsArguments{Probes: true})
		if list = slices.DeleteFunc(list, func(d adminapi.Denial) bool { return !d.Probe }); len(list) != 3 {
			t.Errorf("probes = %+v, want 3", list)
		}
		wantDenials(t, g.Harness, func(d adminapi.Denial) string { return fmt.Sprintf("%s %s %t", d.Action, d.Reason, d.AuditOnly) },
			"OnceMQAdmin read_metadata super_user_only false", "Produce no_allow_acl false", "Produce no_allow_acl true")
	})
}

func TestOneRequestWithManyLongNamesTruncatesTheRecentDenials(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		var names []string
		for i := range audit.RecentPerClientMax + 20 {
			names = append(names, fmt.Sprint(i, strings.Repeat("x", 2000)))
		}
		kafkatest.RoundTrip(g.c, kafkatest.Metadata(9, names...))
		list, truncated := g.Server.RecentDenials(adminapi.DenialsArguments{})
		if len(list) != audit.RecentPerClientMax || !truncated || !list[0].Inexact || len(list[0].Name) > 300 {
			t.Errorf("%d denials, truncated = %t, want %d with shortened names", len(list), truncated, audit.RecentPerClientMax)
		}
	})
}

func TestFailedLoginsShowOnlyKnownNames(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		granted := allowing(acl.Read, acl.Topic("t"))
		granted[0].Principal = "User:deleted"
		if err := s.Node.Execute(t.Context(), &metadata.CreateACLs{ACLs: granted}); err != nil {
			t.Fatal(err)
		}
		s.logIn(as("bob"))
		for _, name := range []string{"alice", "deleted", "hunter2", "hunter3"} {
			s.connect().LogIn(plain.Auth{User: name, Pass: "hunter1"}.AsMechanism())
		}
		s.connect().Send(kafkatest.Metadata(9, "t"))
		wantDenials(t, s.Harness, func(d adminapi.Denial) string {
			if text := fmt.Sprint(d); strings.Contains(text, "hunter") {
				t.Errorf("a denial has a password: %s", text)
			}
			return fmt.Sprintf("%s|%s %s %d %s", d.Principal, d.Address, d.Action, d.Count, d.Explanation)
		}, "User:alice|192.0.2.1 PLAIN 1 wrong password", "User:deleted|192.0.2.1 PLAIN 1 unknown user", "|192.0.2.1 PLAIN 2 unknown user",
			"|192.0.2.1 SASL 1 invalid request during authentication: Metadata: the client needs security.protocol SASL_SSL or SASL_PLAINTEXT")
	})
}
