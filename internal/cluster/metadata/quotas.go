package metadata

import "github.com/oncemq/oncemq/internal/security/quota"

const typeAlterQuotas = 26

// AlterQuotas changes client quotas, all or none. It is rejected with quota.ErrInvalid.
type AlterQuotas struct {
	Changes []quota.Change `json:"changes"`
}

func (*AlterQuotas) commandType() uint16 { return typeAlterQuotas }

func (c *AlterQuotas) applySecurity(v *View) (err error) {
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
	return (&AlterQuotas{quotas}).applySecurity(v)
}
