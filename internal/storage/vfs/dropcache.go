//go:build linux || darwin

package vfs

func (f osFile) DropCache(off, n int64) {
	_ = control(f.File, "fadvise", func(fd int) error { return dropCache(fd, off, n) })
}

func (f *limitedFile) DropCache(off, n int64) {
	_ = f.withHandle("fadvise", func(handle File) error {
		handle.DropCache(off, n)
		return nil
	})
}
