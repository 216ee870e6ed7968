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
	"github.com/oncemq/oncemq/internal/security/scram"
)

// stateForUsers returns a new cluster at the given version.
func stateForUsers(t rapid.TB, version Version) *State {
	s := New()
	for _, c := range []Command{
		&CreateCluster{ID: number(1), FirstProducerIDBlock: 1},
		&RegisterNode{Node: 1, Nonce: number(1), Host: "h", Port: 1},
		&Finalize{Version: version, Founders: []Founder{{Node: 1, Disk: number(1)}}},
	} {
		if result, err := s.Apply(Encode(c)); err != nil || result.Rejected != nil {
			t.Fatal(err, result.Rejected)
		}
	}
	return s
}

func setPassword(name string, random uint64) *AlterUser {
	credential := scram.NewCredential(scram.SHA256, []byte("salted"), []byte("salt"), scram.IterationsMin)
	return &AlterUser{Name: name, Set: []scram.Credential{credential}, NewID: number(random), DecoyKey: number(random)}
}

// userModel is a naive reimplementation of Users. A credential is its iterations.
type userModel struct {
	credentials map[string][3]int32 // by mechanism
	ids         map[string]ID
	admin       string
	decoyKey    ID
}

func (m *userModel) apply(c *AlterUser, first bool) error {
	if first && m.decoyKey != (ID{}) {
		return nil
	}
	old, exists := m.credentials[c.Name]
	next := old
	for _, mechanism := range c.Delete {
		if next[mechanism] = 0; old[mechanism] == 0 {
			return ErrUnknownCredential
		}
	}
	for _, credential := range c.Set {
		if next[credential.Mechanism] = credential.Iterations; credential.Iterations < 4096 || c.Name == "ANONYMOUS" {
			return ErrInvalidCredential
		}
	}
	switch {
	case next == [3]int32{} && !exists:
		return ErrInvalidCredential
	case next == [3]int32{}:
		if delete(m.credentials, c.Name); m.admin == c.Name {
			m.admin = ""
		}
		return nil
	case !exists:
		m.ids[c.Name] = c.NewID
	}
	if m.credentials[c.Name] = next; m.decoyKey == (ID{}) {
		m.decoyKey = c.DecoyKey
	}
	if first {
		m.admin = c.Name
	}
	return nil
}

func (m *userModel) String() string {
	text := fmt.Sprintln(m.admin, scram.Decoy(scram.SHA512, m.decoyKey[:], "nobody").Salt)
	for _, name := range slices.Sorted(maps.Keys(m.credentials)) {
		text += fmt.Sprintln(name, m.ids[name], m.credentials[name])
	}
	return text
}

func showUsers(v *View) string {
	text := fmt.Sprintln(strings.TrimPrefix(string(v.FirstAdmin()), security.UserPrefix), v.Users().CredentialOrDecoy("nobody", scram.SHA512).Salt)
	for _, u := range v.Users().All() {
		var iterations [3]int32
		for _, c := range v.Users().ByName(u.Name).Credentials {
			iterations[c.Mechanism] = c.Iterations
		}
		text += fmt.Sprintln(u.Name, u.ID, iterations)
	}
	return text
}

// Users must match the model, also after a snapshot and a restore, and no earlier view may change.
func TestUsersAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s, m := stateForUsers(t, Version2), &userModel{credentials: map[string][3]int32{}, ids: map[string]ID{}}
		for i := range rapid.Uint64Range(1, 20).Draw(t, "commands") {
			c := &AlterUser{Name: rapid.SampledFrom([]string{"a", "b", "ü\"", "ANONYMOUS"}).Draw(t, "name"), NewID: number(i + 1), DecoyKey: number(i + 100)}
			for _, mechanism := range []scram.Mechanism{scram.SHA512, scram.SHA256} {
				if iterations := rapid.SampledFrom([]int32{0, -1, -1, 4095, 4096, 4097, 4098}).Draw(t, "change"); iterations < 0 {
					c.Delete = append(c.Delete, mechanism)
				} else if iterations > 0 {
					c.Set = append(c.Set, scram.NewCredential(mechanism, nil, []byte{1}, iterations))
				}
			}
			command, first := Command(c), rapid.IntRange(0, 3).Draw(t, "first admin") == 0
			if first {
				command = &CreateFirstAdmin{User: *c}
			}
			earlier, shown := s.View(), m.String()
			got, err := s.Apply(Encode(command))
			if want := m.apply(c, first); err != nil || !errors.Is(got.Rejected, want) {
				t.Fatalf("%+v: rejected with %v, %v; want %v", command, got.Rejected, err, want)
			}
			parsed, err := Parse(s.AppendTo(nil))
			restored, restoreErr := s.Restored(number(2), number(2), 1)
			if err != nil || restoreErr != nil || showUsers(earlier) != shown {
				t.Fatalf("errors %v and %v, or an earlier view has changed", err, restoreErr)
			}
			for _, v := range []*View{s.View(), parsed.View(), restored.View()} {
				if showUsers(v) != m.String() {
					t.Fatalf("after %+v: users\n%swant\n%s", command, showUsers(v), m)
				}
			}
			s = parsed
		}
	})
}

func TestUsersNeedVersion2(t *testing.T) {
	s := stateForUsers(t, Version1)
	before := s.AppendTo(nil)
	for _, c := range []Command{setPassword("a", 1), &CreateFirstAdmin{User: *setPassword("a", 1)}} {
		if result, _ := s.Apply(Encode(c)); !errors.Is(result.Rejected, ErrNotFinalized) || MinVersion(c) != Version2 {
			t.Errorf("%T: rejected with %v, want ErrNotFinalized", c, result.Rejected)
		}
	}
	if after := s.AppendTo(nil); !bytes.Equal(before, after) || bytes.Contains(after, []byte("users")) {
		t.Errorf("snapshot = %s, want it unchanged and without users", after)
	}
}

func TestFirstAdminEnforcesACLsOnlyInANewCluster(t *testing.T) {
	topic := &CreateTopic{Name: "t", ID: number(1), Partitions: [][]int32{{1}}}
	for i, before := range [][]Command{nil, {topic}, {topic, &DeleteTopic{Name: "t", ID: topic.ID}}, {&SetACLMode{Mode: acl.Off}}, {setPassword("b", 2)}} {
		s := stateForUsers(t, Version2)
		for _, c := range append(before, &CreateFirstAdmin{User: *setPassword("a", 1)}) {
			if result, err := s.Apply(Encode(c)); err != nil || result.Rejected != nil {
				t.Fatal(err, result.Rejected)
			}
		}
		if mode := s.View().ACLMode(); (mode == acl.Enforce) != (before == nil) {
			t.Errorf("history %d: mode = %s", i, mode)
		}
	}
}

func TestUsersMax(t *testing.T) {
	s := stateForUsers(t, Version2)
	for i := range UsersMax {
		if err := setPassword(fmt.Sprint(i), 1).apply(s).Rejected; err != nil {
			t.Fatal(err)
		}
	}
	if err := setPassword("one more", 1).apply(s).Rejected; !errors.Is(err, ErrTooManyUsers) {
		t.Errorf("new user: %v, want ErrTooManyUsers", err)
	}
	if err := setPassword("7", 1).apply(s).Rejected; err != nil {
		t.Errorf("new password: %v", err)
	}
}

func TestParseRejectsInvalidUsers(t *testing.T) {
	s := stateForUsers(t, Version2)
	if err := errors.Join((&CreateFirstAdmin{User: *setPassword("a", 1)}).apply(s).Rejected, setPassword("b", 2).apply(s).Rejected); err != nil {
		t.Fatal(err)
	}
	for old, edited := range map[string]string{
		`"name":"b"`: `"name":"a"`, `"User:a"`: `"User:c"`, `"iterations":4096`: `"iterations":1`, `"mechanism":1`: `"mechanism":2`, `"list":[`: `"list":[null,`,
	} {
		if _, err := Parse(bytes.Replace(s.AppendTo(nil), []byte(old), []byte(edited), 1)); err == nil {
			t.Errorf("snapshot with %s was accepted", edited)
		}
	}
}
