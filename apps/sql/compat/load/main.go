// Load repeatedly sends the same request as `execute` in @libsql/client, and prints throughput and
// latency as JSON. The JavaScript client itself needs over a millisecond of CPU time per request,
// so it would be the bottleneck in a benchmark.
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
	address = flag.String("address", "127.0.0.1:8080", "server address")
	paths   = flag.String("paths", "", "comma-separated database paths, such as /dev/a,/dev/b, assigned to clients in turn")
	clients = flag.Int("clients", 1, "number of concurrent clients")
	seconds = flag.Float64("seconds", 2, "duration in seconds")
	pause   = flag.Duration("pause", 0, "delay between the requests of one client")
	sql     = flag.String("sql", "SELECT ?", "statement to run; its parameter is a random number from 1 to 1000")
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
		start := time.Now()
		head := "POST %s/v2/pipeline HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s"
		_, err := fmt.Fprintf(connection, head, path, len(body), body)
		check(err)
		answer, err := http.ReadResponse(answers, nil)
		check(err)
		text, err := io.ReadAll(answer.Body)
		check(err)
		switch {
		case answer.StatusCode == 200 && !bytes.Contains(text, []byte(`"error"`)):
			done.milliseconds = append(done.milliseconds, time.Since(start).Seconds()*1000)
		case bytes.Contains(text, []byte("SQLITE_BUSY")):
			// sqld rejects some writes under contention. These rejections are counted separately.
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
	start, all, outcomes := time.Now(), strings.Split(*paths, ","), make(chan outcome)
	end := start.Add(time.Duration(*seconds * float64(time.Second)))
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
		"calls": count, "busy": busy, "rate": float64(count) / time.Since(start).Seconds(),
		"median_ms": times[count/2], "p99_ms": times[count*99/100], "longest_ms": times[count-1],
	}))
}
