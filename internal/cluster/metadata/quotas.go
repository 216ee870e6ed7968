package metadata

import "github.com/oncemq/oncemq/internal/security/quota"

// AlterQuotas changes client quotas, all or none. It is rejected with quota.ErrInvalid.
type AlterQuotas struct {
	Changes []quota.Change `json:"changes"`
}

func (c *AlterQuotas) apply(s *State) Result { return s.updateView(c.update) }

func (c *AlterQuotas) update(v *View) (err error) {
	if err := v.Version().Require(c.minVersion()); err != nil {
		return err
	}
	v.quotas, err = v.quotas.With(c.Changes)
	return err
}

// minVersion returns the cluster version that has the command's entities and keys.
func (c *AlterQuotas) minVersion() Version {
	for _, change := range c.Changes {
		if _, named := change.Rates[quota.RequestTime.String()]; named || change.IP.IsSet() {
			return Version3
		}
	}
	return Version2
}

// Validate returns the error with which the command would be rejected after a view.
func (c *AlterQuotas) Validate(v *View) error { return c.update(new(*v)) }

// Quotas returns the client quotas, or nil if there are none.
func (v *View) Quotas() *quota.Set { return v.quotas }

// addQuotas validates a snapshot's quotas, and adds them to a view that is not published yet.
func (v *View) addQuotas(quotas []quota.Change) error {
	if len(quotas) == 0 {
		return nil
	}
	return (&AlterQuotas{quotas}).update(v)
}
