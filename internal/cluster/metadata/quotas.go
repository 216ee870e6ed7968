package metadata

import "github.com/oncemq/oncemq/internal/security/quota"

// AlterQuotas changes client quotas, all or none. It is rejected with quota.ErrInvalid.
type AlterQuotas struct {
	Changes []quota.Change `json:"changes"`
}

func (c *AlterQuotas) apply(s *State) Result { return s.updateView(c.update) }

func (c *AlterQuotas) update(v *View) (err error) {
	v.quotas, err = v.quotas.With(c.Changes)
	return err
}

// Quotas returns the client quotas, or nil if there are none.
func (v *View) Quotas() *quota.Set { return v.quotas }

// addQuotas validates a snapshot's quotas, and adds them to a view that is not published yet.
func (v *View) addQuotas(quotas []quota.Change) error {
	if len(quotas) > 0 && v.Version() < Version2 {
		return ErrNotFinalized
	}
	return (&AlterQuotas{quotas}).update(v)
}
