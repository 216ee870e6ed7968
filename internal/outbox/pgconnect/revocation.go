package pgconnect

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// revocationLists uses Go's older type, because x509.ParseRevocationList rejects the version 1 that
// `openssl ca` writes unless it numbers its lists.
type revocationLists []*pkix.CertificateList

// checkRevocation makes config reject a revoked certificate, if the settings name revocation lists.
func checkRevocation(config *tls.Config, given parameters) error {
	// With sslmode=verify-ca, pgx verifies the certificate in a callback.
	if verifies := !config.InsecureSkipVerify || config.VerifyPeerCertificate != nil; !verifies {
		for _, name := range []string{"sslcrl", "sslcrldir"} {
			if given[name] != "" {
				return parameterError(name, "needs sslmode=verify-full or verify-ca")
			}
		}
		return nil
	}

	paths, err := revocationFiles(given["sslcrl"], given["sslcrldir"])
	if err != nil || len(paths) == 0 {
		return err
	}
	lists, err := readRevocationLists(paths)
	if err != nil {
		return err
	}

	config.VerifyConnection = func(state tls.ConnectionState) error {
		now := time.Now() //nolint:forbidigo // the clock by which package x509 checks the certificates
		if err := lists.verify(state.PeerCertificates, config.RootCAs, now); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		return nil
	}
	return nil
}

// hashedName matches the names that `openssl rehash` gives to revocation lists.
var hashedName = regexp.MustCompile(`^[0-9a-f]{8}\.r\d+$`)

// revocationFiles returns the paths of the lists, given the values of sslcrl and sslcrldir.
func revocationFiles(file, dir string) (paths []string, err error) {
	if file == "" && dir == "" {
		file = inHome(".postgresql/root.crl")
		if _, err := os.Stat(file); err != nil {
			return nil, nil
		}
	}

	if dir != "" {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, fileError(err)
		}
		for _, entry := range entries {
			if hashedName.MatchString(entry.Name()) {
				paths = append(paths, filepath.Join(dir, entry.Name()))
			}
		}
		if len(paths) == 0 && file == "" {
			return nil, parameterError("sslcrldir", "names a directory without revocation lists: run `openssl rehash` on it")
		}
	}

	if file != "" {
		paths = append(paths, file)
	}
	return paths, nil
}

func readRevocationLists(paths []string) (lists revocationLists, err error) {
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return nil, fileError(err)
		}

		before := len(lists)
		for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
			if block.Type != "X509 CRL" {
				continue
			}
			list, err := x509.ParseDERCRL(block.Bytes) //nolint:staticcheck // see revocationLists
			if err != nil {
				return nil, fileError(fmt.Errorf("%s has an invalid revocation list", path))
			}
			lists = append(lists, list)
		}
		if len(lists) == before {
			return nil, fileError(fmt.Errorf("%s has no revocation list in PEM format", path))
		}
	}
	return lists, nil
}

// verify succeeds if a chain leads from the first certificate to a root without a revoked
// certificate.
func (lists revocationLists) verify(certificates []*x509.Certificate, roots *x509.CertPool, now time.Time) error {
	intermediates := x509.NewCertPool()
	for _, certificate := range certificates[1:] {
		intermediates.AddCert(certificate)
	}
	chains, err := certificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: now})

	for _, chain := range chains {
		if err = lists.verifyChain(chain, now); err == nil {
			break
		}
	}
	return err
}

// verifyChain requires a current list from each issuer, as libpq does. A file that is cut off
// between two lists therefore lets no revoked certificate pass.
func (lists revocationLists) verifyChain(chain []*x509.Certificate, now time.Time) error {
	for i, issuer := range chain[1:] {
		current := false
		for _, list := range lists {
			if issuer.CheckCRLSignature(list) != nil { //nolint:staticcheck // see revocationLists
				continue
			}

			content := list.TBSCertList
			for _, revoked := range content.RevokedCertificates {
				if revoked.SerialNumber.Cmp(chain[i].SerialNumber) == 0 {
					return fmt.Errorf("the certificate of %q is revoked", chain[i].Subject)
				}
			}
			if content.NextUpdate.IsZero() || now.Before(content.NextUpdate) {
				current = true
			}
		}
		if !current {
			return fmt.Errorf("the revocation list of %q is missing or has expired", issuer.Subject)
		}
	}
	return nil
}
