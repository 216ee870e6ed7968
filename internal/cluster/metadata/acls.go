package metadata

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/security/acl"
)

// Limits on a cluster's ACLs, and on those of one command.
const (
	ACLsMax           = 100_000
	ACLBytesMax       = 16 << 20 // as counted by acl.Set.Bytes
	ACLsPerCommandMax = 200
)

// ACLs returns the cluster's ACLs. The pointer changes only when they do.
func (v *View) ACLs() *acl.Set { return v.acls }

// ACLMode returns what the cluster does with its ACLs.
func (v *View) ACLMode() acl.Mode { return cmp.Or(v.aclMode, acl.Off) }

// HasACLMode reports whether the mode was ever set.
func (v *View) HasACLMode() bool { return v.aclMode != "" }

// CreateACLs adds all its ACLs or none. An ACL that exists counts as added.
type CreateACLs struct {
	ACLs []acl.ACL `json:"acls"`
}

func (c *CreateACLs) apply(s *State) Result { return s.updateView(c.update) }

func (c *CreateACLs) update(v *View) error {
	if len(c.ACLs) > ACLsPerCommandMax {
		return fmt.Errorf("%w: %d in one command", ErrTooManyACLs, len(c.ACLs))
	}
	return v.addACLs(c.ACLs)
}

func (v *View) addACLs(list []acl.ACL) error {
	for _, a := range list {
		if err := a.Check(); err != nil {
			return err
		}
		v.acls = v.acls.With(a)
	}
	if v.acls.Len() > ACLsMax || v.acls.Bytes() > ACLBytesMax {
		return fmt.Errorf("%w: a cluster has at most %d, with %d MiB of names: delete some, or use prefixes", ErrTooManyACLs, ACLsMax, ACLBytesMax>>20)
	}
	return nil
}

// DeleteACLs removes those of its ACLs that exist.
type DeleteACLs struct {
	ACLs []acl.ACL `json:"acls"`
}

func (c *DeleteACLs) apply(s *State) Result { return s.updateView(c.update) }

func (c *DeleteACLs) update(v *View) error {
	if len(c.ACLs) > ACLsPerCommandMax {
		return fmt.Errorf("%w: %d in one command", ErrTooManyACLs, len(c.ACLs))
	}
	for _, a := range c.ACLs {
		if err := a.Check(); err != nil {
			return err
		}
		v.acls = v.acls.Without(a)
	}
	return nil
}

// SetACLMode sets the cluster's mode.
type SetACLMode struct {
	Mode acl.Mode `json:"mode"`
	// Caller, if set, must be able to change the mode again, or the command is rejected with
	// ErrLockOut. It is nil for a super user of the proposing node's configuration.
	Caller *acl.Client `json:"caller,omitempty"`
	// Initial makes the command do nothing if a mode was ever set.
	Initial bool `json:"initial,omitempty"`
}

func (c *SetACLMode) apply(s *State) Result { return s.updateView(c.update) }

func (c *SetACLMode) update(v *View) error {
	if err := c.Mode.Check(); err != nil || c.Initial && v.aclMode != "" {
		return err
	}
	if who := c.Caller; c.Mode == acl.Enforce && who != nil && who.Principal != v.FirstAdmin() && !v.acls.Allowed(*who, acl.Cluster).Has(acl.Alter) {
		return fmt.Errorf("%w: %.300s is not a super user and may not ALTER the cluster; connect as a super user, whom the setting super.users names, or allow that first",
			ErrLockOut, who.Principal)
	}
	v.aclMode = c.Mode
	return nil
}

// enforceIfNew enforces ACLs if the cluster never had a topic or a mode. Another cluster has clients,
// which need their ACLs first.
func (v *View) enforceIfNew() {
	if v.aclMode == "" && len(v.names.chunks) == 0 && len(v.deleted.groups.chunks) == 0 {
		v.aclMode = acl.Enforce
	}
}

// snapshotACLs is the part of a snapshot that holds the ACLs.
type snapshotACLs struct {
	ACLMode acl.Mode  `json:"acl_mode,omitempty"`
	ACLs    []acl.ACL `json:"acls,omitempty"`
}

func (v *View) snapshotACLs() snapshotACLs {
	return snapshotACLs{v.aclMode, slices.Collect(v.acls.All())}
}

// readACLs adds the ACLs of a snapshot to a view that is not published yet.
func (v *View) readACLs(b *snapshotACLs) error {
	if (b.ACLMode != "" || b.ACLs != nil) && v.Version() < Version2 {
		return errors.New("snapshot has ACLs at cluster version 1")
	}
	v.aclMode = b.ACLMode
	if err := cmp.Or(v.ACLMode().Check(), v.addACLs(b.ACLs)); err != nil {
		return err
	}
	if !slices.Equal(b.ACLs, v.snapshotACLs().ACLs) {
		return errors.New("ACLs are out of order or repeated")
	}
	return nil
}
