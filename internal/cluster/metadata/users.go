package metadata

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// UsersMax is the maximum number of users. With the longest names and salts they take 15 MiB.
const UsersMax = 10_000

// User is an immutable version of a user. A user exists while it has a credential.
type User struct {
	Name string `json:"name"`
	// ID is random. It tells a user from a deleted one of the same name.
	ID ID `json:"id"`
	// Credentials are sorted by mechanism, with at most one for each.
	Credentials []scram.Credential `json:"credentials"`
}

// Credential returns the user's credential for a mechanism. u may be nil.
func (u *User) Credential(m scram.Mechanism) (scram.Credential, bool) {
	if u != nil {
		for _, c := range u.Credentials {
			if c.Mechanism == m {
				return c, true
			}
		}
	}
	return scram.Credential{}, false
}

func (u *User) check() error {
	if err := security.CheckUserName(u.Name); err != nil {
		return fmt.Errorf("%w: %s", ErrInvalidCredential, err.Error())
	}
	if u.ID == (ID{}) || len(u.Credentials) == 0 {
		return fmt.Errorf("%w: user has no ID or no credentials", ErrInvalidCredential)
	}
	for i, c := range u.Credentials {
		if err := c.Check(); err != nil {
			return fmt.Errorf("%w: %s", ErrInvalidCredential, err.Error())
		}
		if i > 0 && c.Mechanism <= u.Credentials[i-1].Mechanism {
			return fmt.Errorf("%w: mechanisms are repeated or out of order", ErrInvalidCredential)
		}
	}
	return nil
}

// Users is an immutable version of the cluster's users. It is nil, and can be used, until the first
// user is created. Views share one Users until a user changes.
type Users struct {
	byName     index[*User]
	count      int
	firstAdmin security.Principal
	decoyKey   ID
}

// Users returns the cluster's users, or nil if there never was one.
func (v *View) Users() *Users { return v.users }

// FirstAdmin returns the super user of CreateFirstAdmin, or "" if there was none or it was deleted.
func (v *View) FirstAdmin() security.Principal {
	if v.users == nil {
		return ""
	}
	return v.users.firstAdmin
}

// ByName returns a user, or nil.
func (u *Users) ByName(name string) *User {
	if u != nil {
		if p, found := u.find(name); found {
			return u.byName.at(p)
		}
	}
	return nil
}

// All returns the users sorted by name. The caller owns the slice.
func (u *Users) All() []*User {
	if u == nil {
		return nil
	}
	return u.byName.all()
}

// CredentialOrDecoy returns the credential to check a login against. If there is none, it returns a
// decoy that is the same on every node and never changes once the cluster has had a user.
func (u *Users) CredentialOrDecoy(name string, m scram.Mechanism) scram.Credential {
	var key ID
	if u != nil {
		key = u.decoyKey
	}
	decoy := scram.Decoy(m, key[:], name) // always computed, so that both cases take as long
	if c, ok := u.ByName(name).Credential(m); ok {
		return c
	}
	return decoy
}

func (u *Users) find(name string) (position, bool) {
	return u.byName.find(func(user *User) int { return strings.Compare(user.Name, name) })
}

// AlterUser changes credentials of one user, all or none. It creates the user with its first
// credential, and deletes it with its last.
type AlterUser struct {
	Name   string             `json:"name"`
	Set    []scram.Credential `json:"set,omitempty"`
	Delete []scram.Mechanism  `json:"delete,omitempty"`
	// NewID and DecoyKey are random. NewID is used if the user is new, and DecoyKey, which is
	// secret, if it is the cluster's first.
	NewID    ID `json:"new_id"`
	DecoyKey ID `json:"decoy_key"`
}

// NewAlterUser returns a command without changes, whose random fields come from random.
func NewAlterUser(name string, random io.Reader) (*AlterUser, error) {
	c := &AlterUser{Name: name}
	for _, id := range []*ID{&c.NewID, &c.DecoyKey} {
		if _, err := io.ReadFull(random, id[:]); err != nil {
			return nil, fmt.Errorf("generate a user ID: %w", err)
		}
	}
	return c, nil
}

func (c *AlterUser) apply(s *State) Result { return s.updateView(c.update) }

func (c *AlterUser) update(v *View) error {
	users := *cmp.Or(v.users, &Users{decoyKey: c.DecoyKey})
	if users.decoyKey == (ID{}) {
		return fmt.Errorf("%w: no decoy key", ErrInvalidCredential)
	}
	old, user := users.ByName(c.Name), &User{Name: c.Name, ID: c.NewID, Credentials: slices.Clone(c.Set)}
	for _, m := range c.Delete {
		if _, ok := old.Credential(m); !ok {
			return ErrUnknownCredential
		}
	}
	if old != nil {
		for _, kept := range old.Credentials {
			if _, replaced := user.Credential(kept.Mechanism); !replaced && !slices.Contains(c.Delete, kept.Mechanism) {
				user.Credentials = append(user.Credentials, kept)
			}
		}
		p, _ := users.find(c.Name)
		user.ID, users.byName, users.count = old.ID, users.byName.removed(p), users.count-1
	}
	if old == nil || len(user.Credentials) > 0 {
		slices.SortFunc(user.Credentials, func(a, b scram.Credential) int { return cmp.Compare(a.Mechanism, b.Mechanism) })
		if err := user.check(); err != nil {
			return err
		}
		if users.count == UsersMax {
			return fmt.Errorf("%w: the limit is %d", ErrTooManyUsers, UsersMax)
		}
		p, _ := users.find(c.Name)
		users.byName, users.count = users.byName.inserted(p, user), users.count+1
	} else if users.firstAdmin == security.User(c.Name) {
		users.firstAdmin = ""
	}
	v.users = &users
	return nil
}

// CreateFirstAdmin creates a user that is a super user until it is deleted, and enforces ACLs if the
// cluster is new. It does nothing if the cluster ever had a user, so all nodes can propose it. In a new cluster it also
// sets the ACL mode to enforce.
type CreateFirstAdmin struct {
	User AlterUser `json:"user"`
}

func (c *CreateFirstAdmin) apply(s *State) Result { return s.updateView(c.update) }

func (c *CreateFirstAdmin) update(v *View) error {
	if v.users != nil {
		return nil
	}
	if err := c.User.update(v); err != nil {
		return err
	}
	v.users.firstAdmin = security.User(c.User.Name)
	v.enforceIfNew()
	return nil
}

// snapshotUsers is the JSON form of Users.
type snapshotUsers struct {
	DecoyKey   ID                 `json:"decoy_key"`
	FirstAdmin security.Principal `json:"first_admin,omitempty"`
	Users      []*User            `json:"list,omitempty"`
}

func (u *Users) snapshot() *snapshotUsers {
	if u == nil {
		return nil
	}
	return &snapshotUsers{DecoyKey: u.decoyKey, FirstAdmin: u.firstAdmin, Users: u.All()}
}

// addUsers validates b, which may be nil, and adds it to the state's unpublished view.
func (s *State) addUsers(b *snapshotUsers) error {
	if b == nil {
		return nil
	}
	if s.view.Version() < Version2 || b.DecoyKey == (ID{}) || len(b.Users) > UsersMax || slices.Contains(b.Users, nil) {
		return errors.New("invalid list of users")
	}
	hasAdmin := b.FirstAdmin == ""
	for i, u := range b.Users {
		if err := u.check(); err != nil {
			return err
		}
		if i > 0 && u.Name <= b.Users[i-1].Name {
			return fmt.Errorf("users out of order: %q after %q", u.Name, b.Users[i-1].Name)
		}
		hasAdmin = hasAdmin || b.FirstAdmin == security.User(u.Name)
	}
	if !hasAdmin {
		return fmt.Errorf("first admin %q is not a user", b.FirstAdmin)
	}
	s.view.users = &Users{byName: newIndex(b.Users), count: len(b.Users), firstAdmin: b.FirstAdmin, decoyKey: b.DecoyKey}
	return nil
}
