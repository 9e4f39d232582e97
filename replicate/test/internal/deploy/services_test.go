//go:build linux && long

package deploy

import (
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"
)

// clusterIP is the address of a Service that is not headless.
type clusterIP struct {
	address netip.Addr
	ports   map[uint16]bool // those that listen
}

func serviceHost(name string) string { return name + "." + namespace + ".svc" }

// admitServiceLocked opens the ports of a Service.
func (k *kubernetes) admitServiceLocked(o *object) {
	spec, name := decode[serviceSpec](o.Spec), o.Metadata.Name
	if spec.ClusterIP == "None" {
		return
	}
	if k.clusterIPs[name] == nil {
		k.clusterIPs[name] = &clusterIP{address: k.newAddress(), ports: map[uint16]bool{}}
		k.setName(serviceHost(name), k.clusterIPs[name].address)
	}
	ip := k.clusterIPs[name]
	for _, port := range spec.Ports {
		if ip.ports[port.Port] {
			continue
		}
		ip.ports[port.Port] = true
		listener, err := net.Listen("tcp", netip.AddrPortFrom(ip.address, port.Port).String())
		must(err)
		go func() { // ends with the process
			for {
				conn, err := listener.Accept()
				must(err)
				go k.forward(conn, name, port.Name) // ends with the connection
			}
		}()
	}
}

// forward does what kube-proxy does. A connection stays with its pod, even when that is no longer ready.
func (k *kubernetes) forward(conn net.Conn, service, port string) {
	defer conn.Close()
	var endpoints []netip.AddrPort
	k.locked(func() { endpoints = k.endpointsLocked(k.objects["Service/"+service], port) })
	if len(endpoints) == 0 {
		return
	}
	target, err := net.DialTimeout("tcp", endpoints[rand.IntN(len(endpoints))].String(), 5*time.Second)
	if err != nil {
		return
	}
	defer target.Close()
	go func() { // ends with either connection
		io.Copy(target, conn)
		target.Close()
	}()
	io.Copy(conn, target)
}

// endpointsLocked returns the targets of the port with a name. service may be nil.
func (k *kubernetes) endpointsLocked(service *object, name string) (all []netip.AddrPort) {
	if service == nil {
		return nil
	}
	spec := decode[serviceSpec](service.Spec)
	for _, p := range k.selectLocked(spec.Selector) {
		for _, port := range spec.Ports {
			if port.Name == name && p.network != nil && (spec.PublishNotReadyAddresses || p.availableLocked()) {
				all = append(all, p.address(port.TargetPort))
			}
		}
	}
	return all
}

// syncNamesLocked lets the name of each headless Service resolve to its endpoints.
func (k *kubernetes) syncNamesLocked() {
	for _, o := range k.ofKindLocked("Service") {
		spec := decode[serviceSpec](o.Spec)
		if spec.ClusterIP != "None" {
			continue
		}
		var addresses []netip.Addr
		for _, endpoint := range k.endpointsLocked(o, spec.Ports[0].Name) {
			addresses = append(addresses, endpoint.Addr())
		}
		k.setName(serviceHost(o.Metadata.Name), addresses...)
	}
}
