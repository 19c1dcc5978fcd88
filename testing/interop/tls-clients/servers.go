package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"time"
)

// servers runs one member per TLS configuration.
type servers struct {
	program string
	// addresses holds the client address of each member, by its data directory.
	addresses map[string]string
	processes []*exec.Cmd
}

// addressFor returns the address of a member that fits the scenario. It starts and fills the member on first use.
func (all *servers) addressFor(s scenario) (string, error) {
	folder := s.serverKey
	flags := []string{"--log-level=error", "--cert-file=" + s.serverKey + ".crt", "--key-file=" + s.serverKey + ".key"}
	if s.clientKey != "" {
		folder += "-verifying"
		flags = append(flags, "--client-cert-auth", "--trusted-ca-file=all.ca")
	}
	if address, found := all.addresses[folder]; found {
		return address, nil
	}
	free, err := freeAddresses(2)
	if err != nil {
		return "", err
	}
	client, peer := "https://"+free[0], "http://"+free[1]
	process := exec.Command(all.program, append(flags, "--data-dir="+folder,
		"--listen-client-urls="+client, "--advertise-client-urls="+client,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)...)
	process.Stderr = os.Stderr
	if err := process.Start(); err != nil {
		return "", err
	}
	all.processes = append(all.processes, process)
	all.addresses[folder] = free[0]
	for started := time.Now(); time.Since(started) < patience; time.Sleep(20 * time.Millisecond) {
		if err = putValues(s, free[0]); err == nil {
			return free[0], nil
		}
	}
	return "", fmt.Errorf("fill the member %s: %w", folder, err)
}

func (all *servers) stop() {
	for _, process := range all.processes {
		process.Process.Kill()
		process.Wait()
	}
}

func freeAddresses(count int) ([]string, error) {
	var addresses []string
	for range count {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		addresses = append(addresses, listener.Addr().String())
	}
	return addresses, nil
}
