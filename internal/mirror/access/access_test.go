package access

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// These tests write a list of ACLs on one topic as words. "+app" allows User:app to read, "-app"
// denies it to read, and "!app" denies it to write. The name * means all users, and "me" is the
// copier.

// parseACLs reads such a list.
func parseACLs(text string) (acls []adminapi.ACL) {
	for word := range strings.FieldsSeq(text) {
		a := adminapi.ACL{Principal: "User:" + word[1:], Permission: kmsg.ACLPermissionTypeAllow, Operation: kmsg.ACLOperationRead, Host: "*"}
		a.ACLResource = adminapi.ACLResource{Type: kmsg.ACLResourceTypeTopic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: "t"}
		if word[0] != '+' {
			a.Permission = kmsg.ACLPermissionTypeDeny
		}
		if word[0] == '!' {
			a.Operation = kmsg.ACLOperationWrite
		}
		acls = append(acls, a)
	}
	return acls
}

// wantedChanges are the lists of ACLs that a plan creates and deletes.
type wantedChanges struct {
	createToNarrow, deleteToNarrow string
	createToWiden, deleteToWiden   string
}

func TestPlanACLs(t *testing.T) {
	for _, c := range []struct {
		name, seen, source, destination string
		superUser                       bool
		want                            wantedChanges
		notes                           []string
		lockout                         bool
	}{
		{name: "denials come first", source: "+a -b +c", destination: "+c", want: wantedChanges{createToNarrow: "-b", createToWiden: "+a"}},
		{name: "revoked", seen: "+a -b +c", source: "+c", destination: "+a -b +c", want: wantedChanges{deleteToNarrow: "+a", deleteToWiden: "-b"}},
		{name: "never seen", source: "+c", destination: "+a +c", notes: []string{noteExtra}},
		{name: "empty list", seen: "+a -b", destination: "+a -b", notes: []string{noteExtra, noteExtra}},
		{name: "own", seen: "+me", source: "-me", destination: "+me", notes: []string{noteOwn}},
		{name: "invalid", source: "+a\x00", notes: []string{noteRejected}},
		{name: "denial for all", seen: "+b", source: "-*", destination: "+b +me", want: wantedChanges{deleteToNarrow: "+b"}, lockout: true},
		{name: "denial for all exists", source: "-* +a", destination: "-*", want: wantedChanges{createToWiden: "+a"}},
		{name: "denial for all, super user", source: "-* -me", superUser: true, want: wantedChanges{createToNarrow: "-* -me"}},
		{name: "cut-over", source: "!* !a", want: wantedChanges{createToNarrow: "!a"}, notes: []string{noteCutOver}},
		{name: "cut-over, super user", source: "!*", superUser: true, notes: []string{noteCutOver}},
		{name: "only right revoked", seen: "+*", source: "+a", destination: "+a +*", lockout: true},
		{name: "right of all revoked", seen: "+*", source: "+a", destination: "+a +* +me", want: wantedChanges{deleteToNarrow: "+*"}},
	} {
		self := "User:me"
		if c.superUser {
			self = ""
		}
		p := planACLs(parseACLs(c.source), parseACLs(c.destination), setOf(parseACLs(c.seen)), self)

		check := func(step string, got []adminapi.ACL, want string) {
			if !slices.Equal(got, parseACLs(want)) {
				t.Errorf("%s: ACLs to %s = %v, want %q", c.name, step, got, want)
			}
		}
		check("create to narrow access", p.narrowing.create, c.want.createToNarrow)
		check("delete to narrow access", p.narrowing.delete, c.want.deleteToNarrow)
		check("create to widen access", p.widening.create, c.want.createToWiden)
		check("delete to widen access", p.widening.delete, c.want.deleteToWiden)

		if !slices.EqualFunc(p.notes, c.notes, func(n note, message string) bool { return n.message == message }) {
			t.Errorf("%s: notes = %v, want %q", c.name, p.notes, c.notes)
		}
		if (p.lockout != nil) != c.lockout {
			t.Errorf("%s: lockout = %v, want one: %t", c.name, p.lockout, c.lockout)
		}
	}
}

// An ACL that was revoked and deleted is the destination's own if an operator creates it there
// again.
func TestDeletedACLIsForgotten(t *testing.T) {
	seen := map[adminapi.ACL]bool{}
	for i, step := range []struct{ source, destination, deleted string }{
		{"+a +b", "", ""},
		{"", "+a +b", ""},
		{"+b", "+a +b", "+a"},
		{"+b", "+b", ""},
		{"+b", "+a +b", ""},
	} {
		p := planACLs(parseACLs(step.source), parseACLs(step.destination), seen, "")
		if !slices.Equal(p.narrowing.delete, parseACLs(step.deleted)) {
			t.Errorf("pass %d deletes %v, want %q", i, p.narrowing.delete, step.deleted)
		}
	}
}

func TestPlanQuotas(t *testing.T) {
	of := func(entityType, name string, rate float64) adminclient.EntityQuotas {
		return adminclient.EntityQuotas{Entity: map[string]*string{entityType: &name}, Quotas: map[string]float64{"producer_byte_rate": rate}}
	}
	parse := func(list ...adminclient.EntityQuotas) rates {
		valid, rejected := parseQuotas(list)
		if len(rejected) > 0 {
			t.Fatal(rejected)
		}
		return valid
	}
	seen := map[quotaKey]bool{}
	planQuotas(parse(of("user", "removed", 1), of("user", "me", 1)), nil, seen, "User:me")

	source := parse(of("user", "changed", 2), of("user", "same", 3), of("client-id", adminapi.CopierClientID, 1))
	destination := parse(of("user", "changed", 1), of("user", "same", 3), of("user", "removed", 1), of("user", "me", 9), of("user", "local", 1))
	changes, _, notes := planQuotas(source, destination, seen, "User:me")
	if got, want := fmt.Sprint(changes), "map[producer_byte_rate of user=changed:2 producer_byte_rate of user=removed:0]"; got != want {
		t.Errorf("changes = %s, want %s", got, want)
	}
	want := []note{{noteOwn, "producer_byte_rate of client-id=oncemq-mirror"}, {noteExtra, "producer_byte_rate of user=local"}}
	if !slices.Equal(notes, want) {
		t.Errorf("notes = %v, want %v", notes, want)
	}

	if rejected := CheckQuotas([]adminclient.EntityQuotas{of("tenant", "a", 1), of("ip", "::1", 1), of("user", "a", 0.5)}); len(rejected) != 3 {
		t.Errorf("rejected quotas = %v, want all three", rejected)
	}
}

// A default quota can keep the copier from ever catching up, so the operator must learn of it.
func TestDefaultQuotaThatSlowsTheCopierIsReported(t *testing.T) {
	all, me := quota.Part{Default: true}, quota.Part{Name: "me"}
	users := quotaKey{quota.Entity{User: all}, quota.ProducedBytes}
	clients := quotaKey{quota.Entity{ClientID: all}, quota.RequestTime}
	own := quotaKey{quota.Entity{User: me}, quota.ProducedBytes}
	ownID := quotaKey{quota.Entity{ClientID: quota.Part{Name: adminapi.CopierClientID}}, quota.ProducedBytes}

	for _, c := range []struct {
		name                string
		source, destination rates
		reported            bool
	}{
		{"default user", rates{users: 1}, nil, true},
		{"copied earlier", rates{users: 1}, rates{users: 1}, true},
		{"default client ID", rates{clients: 1}, nil, true},
		{"own quota", rates{users: 1}, rates{own: 9}, false},
		{"own quota only on the source", rates{users: 1, own: 9}, nil, true},
		{"own quota of lower precedence", rates{users: 1}, rates{ownID: 9}, true},
		{"consumers", rates{{users.entity, quota.FetchedBytes}: 1}, nil, false},
	} {
		_, _, notes := planQuotas(c.source, c.destination, map[quotaKey]bool{}, "User:me")
		if got := slices.ContainsFunc(notes, func(n note) bool { return n.message == noteThrottled }); got != c.reported {
			t.Errorf("%s: notes = %v, want a report: %t", c.name, notes, c.reported)
		}
	}
}

func TestEachDifferenceIsLoggedOnce(t *testing.T) {
	var log strings.Builder
	c := NewComparer(nil, nil, slog.New(slog.NewTextHandler(&log, nil)))
	notes := []note{{noteOwn, "own"}}
	for i := range loggedMax + 1 {
		notes = append(notes, note{noteExtra, fmt.Sprint(i)})
	}

	for _, want := range []int{loggedMax + 1, loggedMax + 2, loggedMax + 2} {
		c.report(t.Context(), notes)
		if lines := strings.Count(log.String(), "\n"); lines != want || c.Unequal() != loggedMax+1 {
			t.Fatalf("%d lines and %d differences, want %d and %d", lines, c.Unequal(), want, loggedMax+1)
		}
	}
}
