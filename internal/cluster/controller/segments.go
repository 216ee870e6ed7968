package controller

import "github.com/oncemq/oncemq/internal/storage/seglog"

// Segments returns the stored log for reading, including entries that are not committed.
func (m *Controller) Segments() *seglog.Log { return m.sm.Log().Segments() }
