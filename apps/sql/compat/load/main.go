// Load sends the request of `@libsql/client`'s `execute` again and again, and prints the rate and the times as JSON.
// That client needs more than a millisecond of processor time for a call, so it would measure itself.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"sort"
	"strings"
	"time"
)

var (
	address = flag.String("address", "127.0.0.1:8080", "the server")
	paths   = flag.String("paths", "", "such as /dev/a,/dev/b: each client takes the next one")
	clients = flag.Int("clients", 1, "how many calls run at a time")
	seconds = flag.Float64("seconds", 2, "how long")
	pause   = flag.Duration("pause", 0, "the time between two calls of a client")
	sql     = flag.String("sql", "SELECT ?", "the statement; its value is a random number from 1 to 1000")
)

type outcome struct {
	milliseconds []float64
	busy         int
}

func work(path string, end time.Time) (done outcome) {
	connection, err := net.Dial("tcp", *address)
	check(err)
	check(connection.SetDeadline(end.Add(30 * time.Second)))
	answers := bufio.NewReader(connection)
	for time.Now().Before(end) {
		statement := fmt.Sprintf(`{"sql":%q,"args":[{"type":"integer","value":"%d"}],"named_args":[],"want_rows":true}`, *sql, 1+rand.Intn(1000))
		body := `{"requests":[{"type":"execute","stmt":` + statement + `},{"type":"close"}]}`
		begun := time.Now()
		head := "POST %s/v2/pipeline HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
		_, err := fmt.Fprintf(connection, head, path, len(body), body)
		check(err)
		answer, err := http.ReadResponse(answers, nil)
		check(err)
		text, err := io.ReadAll(answer.Body)
		check(err)
		switch {
		case answer.StatusCode == 200 && !bytes.Contains(text, []byte(`"error"`)):
			done.milliseconds = append(done.milliseconds, time.Since(begun).Seconds()*1000)
		case bytes.Contains(text, []byte("SQLITE_BUSY")):
			// libSQL's own server refuses some of many writers. They don't count.
			done.busy++
		default:
			log.Fatalf("%s: %s", answer.Status, text)
		}
		time.Sleep(*pause)
	}
	return done
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	begun, all, outcomes := time.Now(), strings.Split(*paths, ","), make(chan outcome)
	end := begun.Add(time.Duration(*seconds * float64(time.Second)))
	for client := 0; client < *clients; client++ {
		go func(path string) { outcomes <- work(path, end) }(all[client%len(all)])
	}
	var times []float64
	busy := 0
	for client := 0; client < *clients; client++ {
		done := <-outcomes
		times, busy = append(times, done.milliseconds...), busy+done.busy
	}
	sort.Float64s(times)
	count := len(times)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"calls": count, "busy": busy, "rate": float64(count) / time.Since(begun).Seconds(),
		"median_ms": times[count/2], "p99_ms": times[count*99/100], "longest_ms": times[count-1],
	}))
}
