package vfs

// A BulkSyncer is an FS that may be able to sync a whole file system in one call.
type BulkSyncer interface {
	// BulkSync returns a function that does what File.SyncData and FS.SyncDir would do for every
	// file and directory on the file system of dir, or nil if that file system cannot. The function
	// also waits for the writes of other programs, so it pays only for many files at once. It
	// must be called exactly once, and reports the write errors since the call of BulkSync.
	BulkSync(dir string) func() error
}

// BulkSync is BulkSyncer.BulkSync for any FS. A wrapper from another package hides the BulkSyncer
// inside it, since it may need to see each sync.
func BulkSync(fsys FS, dir string) func() error {
	switch f := fsys.(type) {
	case BulkSyncer:
		return f.BulkSync(dir)
	case *limitedFS:
		return BulkSync(f.FS, dir)
	case *ReadWatch:
		return BulkSync(f.FS, dir)
	case *timed:
		return BulkSync(f.FS, dir)
	}
	return nil
}
