// Command tls-clients checks that real TLS clients can read a large response from our server: Go, curl, Java
// and OpenSSL, with each key type, protocol version, cipher suite and key exchange group.
//
// Run it with `cargo xtask interop tls-clients`. KELSON_OPENSSLS names further openssl programs, separated by
// colons.
package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// patience is the time after which a client or a starting server counts as hung.
const patience = 2 * time.Minute

type client interface {
	// supports reports whether the client can be configured for the scenario.
	supports(s scenario) bool
	// fetch reads all values from the server and checks them.
	fetch(s scenario, address string) error
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "tls-clients:", err)
		os.Exit(1)
	}
}

func run(arguments []string) error {
	if len(arguments) != 1 || !filepath.IsAbs(arguments[0]) {
		return errors.New("give the absolute path of etcd")
	}
	folder, err := os.MkdirTemp("", "tls-clients")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	if err := os.Chdir(folder); err != nil {
		return err
	}
	if err := writeCertificates(); err != nil {
		return err
	}
	members := servers{program: arguments[0], addresses: map[string]string{}}
	defer members.stop()
	jvms := java{}
	defer jvms.stop()

	failures := []error{
		try("Go", goClient{}, &members),
		try("curl", curl{}, &members),
		try("Java", jvms, &members),
	}
	for _, program := range append([]string{"openssl"}, filepath.SplitList(os.Getenv("KELSON_OPENSSLS"))...) {
		c, err := newOpenSSL(program)
		if err == nil {
			err = try(fmt.Sprintf("OpenSSL %d.%d.%d", c.version[0], c.version[1], c.version[2]), c, &members)
		}
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// try runs all scenarios that a client supports.
func try(name string, c client, members *servers) error {
	supported := slices.DeleteFunc(scenarios(), func(s scenario) bool { return !c.supports(s) })
	var failures []error
	for _, s := range supported {
		address, err := members.addressFor(s)
		if err != nil {
			return err
		}
		if err := c.fetch(s, address); err != nil {
			failures = append(failures, fmt.Errorf("%s %+v: %w", name, s, err))
		}
	}
	fmt.Printf("%s: %d of %d scenarios passed\n", name, len(supported)-len(failures), len(supported))
	return errors.Join(failures...)
}
