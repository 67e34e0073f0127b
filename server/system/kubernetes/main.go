// A Kubernetes API server for custom resources only, clients that verify two such servers, and simulated nodes.
//
//	kubernetes serve --etcd-servers=URLS --secure-port=PORT --kubeconfig=FILE --cert-dir=DIRECTORY
//	kubernetes clients FILE FILE create|update|delete...
//	kubernetes manifest FILE
//	kubernetes nodes FILE COUNT
package main

import (
	"context"
	"log"
	"os"
	"strconv"

	"github.com/spf13/pflag"
	"k8s.io/apiextensions-apiserver/pkg/cmd/server"
	"k8s.io/apiextensions-apiserver/pkg/cmd/server/options"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) > 3 && os.Args[1] == "clients" {
		runClients(os.Args[2:4], os.Args[4:])
		return
	}
	if len(os.Args) == 3 && os.Args[1] == "manifest" {
		if err := printManifest(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}
	if len(os.Args) == 4 && os.Args[1] == "nodes" {
		count, err := strconv.Atoi(os.Args[3])
		if err == nil {
			err = serveNodes(os.Args[2], count)
		}
		log.Fatal(err)
	}
	if len(os.Args) < 2 || os.Args[1] != "serve" {
		log.Fatal("expected serve, clients, manifest or nodes; see main.go for their arguments")
	}
	if err := serve(os.Args[2:]); err != nil {
		log.Fatal(err)
	}
}

// serve runs a standalone API server without authentication.
func serve(arguments []string) error {
	config := options.NewCustomResourceDefinitionsServerOptions(os.Stdout, os.Stderr)
	config.RecommendedOptions.Authentication = nil
	config.RecommendedOptions.Authorization = nil
	config.RecommendedOptions.Admission = nil
	config.RecommendedOptions.Features.EnablePriorityAndFairness = false

	flags := pflag.NewFlagSet("serve", pflag.ExitOnError)
	config.AddFlags(flags)
	if err := flags.Parse(arguments); err != nil {
		return err
	}
	if err := config.ServerRunOptions.ComponentGlobalsRegistry.Set(); err != nil {
		return err
	}
	if err := config.Complete(); err != nil {
		return err
	}
	if err := config.Validate(); err != nil {
		return err
	}
	return server.Run(context.Background(), config)
}
