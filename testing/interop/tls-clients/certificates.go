package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"time"
)

// writeCertificates writes TYPE.crt and TYPE.key for each key type, for use by servers and clients. Each is
// issued by a CA of the same type. TYPE.ca holds that CA, and all.ca holds all of them.
func writeCertificates() error {
	var all []byte
	for _, keyType := range keyTypes {
		authority, err := issue(keyType)
		if err != nil {
			return err
		}
		all = append(all, authority...)
	}
	return os.WriteFile("all.ca", all, 0o600)
}

// issue writes the files of one key type, and returns the certificate of its CA.
func issue(keyType string) ([]byte, error) {
	caKey, caErr := newKey(keyType)
	key, keyErr := newKey(keyType)
	if err := errors.Join(caErr, keyErr); err != nil {
		return nil, err
	}
	ca, leaf := template(keyType+" CA"), template(keyType)
	ca.IsCA, ca.KeyUsage = true, x509.KeyUsageCertSign
	leaf.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	caDER, caErr := x509.CreateCertificate(rand.Reader, ca, ca, caKey.Public(), caKey)
	leafDER, leafErr := x509.CreateCertificate(rand.Reader, leaf, ca, key.Public(), caKey)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	encode := func(kind string, der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}) }
	return encode("CERTIFICATE", caDER), errors.Join(caErr, leafErr, keyErr,
		os.WriteFile(keyType+".ca", encode("CERTIFICATE", caDER), 0o600),
		os.WriteFile(keyType+".crt", encode("CERTIFICATE", leafDER), 0o600),
		os.WriteFile(keyType+".key", encode("PRIVATE KEY", keyDER), 0o600))
}

func template(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
		BasicConstraintsValid: true,
	}
}

func newKey(keyType string) (crypto.Signer, error) {
	switch keyType {
	case "RSA":
		return rsa.GenerateKey(rand.Reader, 2048)
	case "Ed25519":
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	}
	curves := map[string]elliptic.Curve{"P-256": elliptic.P256(), "P-384": elliptic.P384(), "P-521": elliptic.P521()}
	return ecdsa.GenerateKey(curves[keyType], rand.Reader)
}
