// Package containers tests the image and the Compose file under Docker. It needs root on Linux.
//
// The tests start their own daemon, in namespaces without a route to the outside. They pull no
// image, and any port is free for them. `make integration` runs them, and CI does not.
package containers
