package memfs

// BulkSync implements vfs.BulkSyncer. The function consumes the error of FailSync, and then syncs
// nothing.
func (f *FS) BulkSync(string) func() error {
	return func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if err := f.syncErr; err != nil {
			f.syncErr = nil
			return err
		}
		for _, c := range f.pending {
			for _, e := range c {
				set(e.dir.durable, e.name, e.to)
			}
		}
		f.pending = nil
		f.root.syncContents()
		return nil
	}
}

func (n *node) syncContents() {
	if !n.isDir() {
		n.content.sync()
	}
	for _, child := range n.entries {
		child.syncContents()
	}
}
