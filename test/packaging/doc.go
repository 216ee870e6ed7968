// Package packaging tests the files under packaging/ and what is built from them.
//
// `make soak-packages` builds dist/, and runs the tests of the release files and the image.
package packaging
