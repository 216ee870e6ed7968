package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

func clusterACL(p security.Principal, op acl.Operation, permission acl.Permission) acl.ACL {
	return acl.ACL{Resource: acl.Cluster, Pattern: acl.Literal, Principal: p, Host: "*", Operation: op, Permission: permission}
}

func rejectionOf(t rapid.TB, s *State, c Command) error {
	result, err := s.Apply(Encode(c))
	if err != nil {
		t.Fatal(err)
	}
	return result.Rejected
}

// aclModel is a naive reimplementation of the ACL commands, for a cluster whose first admin is admin.
type aclModel struct {
	acls map[acl.ACL]bool
	mode acl.Mode
}

func (m *aclModel) change(list []acl.ACL, present bool) error {
	if slices.ContainsFunc(list, func(a acl.ACL) bool { return a.Principal == "malformed" }) {
		return acl.ErrInvalid
	}
	for _, a := range list {
		m.acls[a] = present
	}
	maps.DeleteFunc(m.acls, func(_ acl.ACL, present bool) bool { return !present })
	return nil
}

func (m *aclModel) setMode(c *SetACLMode) error {
	switch who := c.Caller; {
	case c.Mode == "on":
		return acl.ErrInvalid
	case c.Initial && m.mode != "":
		return nil
	case c.Mode == acl.Enforce && who != nil && who.Principal != "User:admin" &&
		(!m.acls[clusterACL(who.Principal, acl.Alter, acl.Allow)] || m.acls[clusterACL(who.Principal, acl.Alter, acl.Deny)]):
		return ErrLockOut
	}
	m.mode = c.Mode
	return nil
}

// After each command the state also goes through a snapshot or a restore.
func TestACLsMatchModel(t *testing.T) {
	principals := rapid.SampledFrom([]security.Principal{"User:a", "User:<b>", "User:admin", "malformed"})
	lists := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) acl.ACL {
		return clusterACL(principals.Draw(t, "principal"), rapid.SampledFrom([]acl.Operation{acl.Alter, acl.Describe}).Draw(t, "operation"),
			rapid.SampledFrom([]acl.Permission{acl.Allow, acl.Deny}).Draw(t, "permission"))
	}), 1, 3)
	rapid.Check(t, func(t *rapid.T) {
		s, m := stateForUsers(t, Version2), &aclModel{acls: map[acl.ACL]bool{}}
		for _, c := range []Command{&CreateTopic{Name: "t", ID: number(9), Partitions: [][]int32{{1}}}, &CreateFirstAdmin{*setPassword("admin", 1)}} {
			if err := rejectionOf(t, s, c); err != nil {
				t.Fatal(err)
			}
		}
		for range 12 {
			var got, want error
			switch list := lists.Draw(t, "acls"); rapid.IntRange(0, 2).Draw(t, "command") {
			case 0:
				got, want = rejectionOf(t, s, &CreateACLs{list}), m.change(list, true)
			case 1:
				got, want = rejectionOf(t, s, &DeleteACLs{list}), m.change(list, false)
			default:
				c := &SetACLMode{Mode: rapid.SampledFrom([]acl.Mode{acl.Enforce, acl.Off, acl.Audit, "on"}).Draw(t, "mode"), Initial: rapid.Bool().Draw(t, "initial")}
				if len(list) < 3 {
					c.Caller = &acl.Client{Principal: list[0].Principal}
				}
				got, want = rejectionOf(t, s, c), m.setMode(c)
			}
			if !errors.Is(got, want) {
				t.Fatalf("rejection = %v, want %v", got, want)
			}
			var err error
			if rapid.Bool().Draw(t, "restore") {
				if s.View().Version() < Version6 && m.mode == "" { // its user may have logged in without ACLs
					m.mode = acl.Audit
				}
				s, err = s.Restored(number(2), number(3), 1)
			} else {
				s, err = Parse(s.AppendTo(nil))
			}
			if err != nil {
				t.Fatal(err)
			}
			all := slices.Collect(s.View().ACLs().All())
			if s.View().aclMode != m.mode || len(all) != len(m.acls) || slices.ContainsFunc(all, func(a acl.ACL) bool { return !m.acls[a] }) {
				t.Fatalf("mode %q with %v, want %q with %v", s.View().aclMode, all, m.mode, m.acls)
			}
		}
	})
}

func TestACLsNeedVersion2(t *testing.T) {
	s := stateForUsers(t, Version1)
	for _, c := range []Command{&CreateACLs{[]acl.ACL{clusterACL("User:a", acl.All, acl.Allow)}}, &DeleteACLs{}, &SetACLMode{Mode: acl.Off}} {
		if err := rejectionOf(t, s, c); !errors.Is(err, ErrNotFinalized) || MinVersion(c) != Version2 {
			t.Errorf("%T: rejection = %v, want ErrNotFinalized", c, err)
		}
	}
	snapshot := s.AppendTo(nil)
	if _, err := Parse(append([]byte(`{"acl_mode":"off",`), snapshot[1:]...)); err == nil || bytes.Contains(snapshot, []byte("acl")) {
		t.Errorf("snapshot %s must neither have nor accept ACLs", snapshot)
	}
}

func TestACLsAreLimited(t *testing.T) {
	s, long := stateForUsers(t, Version2), strings.Repeat("x", acl.TextBytesMax)
	chunk := func(from, n int) (list []acl.ACL) {
		for i := from; i < from+n; i++ {
			list = append(list, acl.ACL{Resource: acl.Topic(long), Pattern: acl.Literal, Principal: security.User(fmt.Sprint(i, long[:1000])), Host: long, Operation: acl.Read, Permission: acl.Allow})
		}
		return list
	}
	if err := rejectionOf(t, s, &CreateACLs{chunk(0, ACLsPerCommandMax+1)}); !errors.Is(err, ErrTooManyACLs) {
		t.Errorf("rejection of a large command = %v", err)
	}
	for _, a := range chunk(0, ACLBytesMax/(3*acl.TextBytesMax)) {
		s.view.acls = s.view.acls.With(a)
	}
	before := s.View().ACLs()
	if err := rejectionOf(t, s, &CreateACLs{chunk(before.Len(), 100)}); !errors.Is(err, ErrTooManyACLs) || s.View().ACLs() != before {
		t.Errorf("rejection at the limit = %v, with %d ACLs after %d", err, s.View().ACLs().Len(), before.Len())
	}
}
