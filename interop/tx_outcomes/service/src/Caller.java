import java.io.BufferedReader;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.Socket;
import java.nio.charset.StandardCharsets;

/** The connection to the check, which decides how long a call takes and whether it fails. */
final class Caller {
    private final Socket socket;
    private final BufferedReader lines;

    Caller(Socket socket) throws IOException {
        this.socket = socket;
        this.lines = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
    }

    String read() throws IOException {
        String line = lines.readLine();
        if (line == null) {
            throw new EOFException();
        }
        return line;
    }

    void write(String line) throws IOException {
        socket.getOutputStream().write((line + "\n").getBytes(StandardCharsets.UTF_8));
    }

    /** Sends "paused" with the detail, and waits for "return" or "throw". */
    void pause(String detail) throws IOException {
        write("paused " + detail);
        if (!read().equals("return")) {
            throw new IllegalStateException("the business logic has failed");
        }
    }
}
