package metadata

// SecurityCommand is a command that changes users, ACLs or quotas. It needs Version2, so that no
// rollback can drop its effect. Applying one twice could undo a change in between.
type SecurityCommand interface {
	Command
	// applySecurity changes a copy of the view, replacing and never modifying what it points to.
	applySecurity(*View) error
}

func (s *State) applySecurity(c SecurityCommand) error {
	if s.view.Version() < Version2 {
		return ErrNotFinalized
	}
	next := *s.view
	if err := c.applySecurity(&next); err != nil {
		return err
	}
	s.view = &next
	return nil
}
