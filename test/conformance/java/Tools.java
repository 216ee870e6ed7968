import java.io.ByteArrayOutputStream;
import java.io.FileInputStream;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Scanner;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Apache Kafka's command-line tools in one JVM, because a JVM start takes longer than a tool.
 * Each input line has a class, a file for its stdin, and its arguments, separated by tabs. The
 * response is the tool's output, indented by one space, then `ok` or `error` with the exit status.
 */
class Tools {
  /** Thrown instead of exiting. Some tools catch it and exit again; the first status counts. */
  static class Exited extends RuntimeException {}

  static final ByteArrayOutputStream printed = new ByteArrayOutputStream();
  static Integer status;

  static void exit(int code, String message) {
    if (status == null) {
      status = code;
      System.setOut(new PrintStream(OutputStream.nullOutputStream()));
      System.setErr(System.out);
    }
    throw new Exited();
  }

  public static void main(String[] unused) throws Exception {
    Exit.setExitProcedure(Tools::exit);
    Exit.setHaltProcedure(Tools::exit);
    PrintStream responses = System.out;
    Scanner lines = new Scanner(System.in);
    while (lines.hasNextLine()) {
      String[] words = lines.nextLine().split("\t", -1);
      printed.reset();
      status = null;
      System.setOut(new PrintStream(printed, true));
      System.setErr(System.out);
      System.setIn(new FileInputStream(words[1]));
      run(words[0], Arrays.copyOfRange(words, 2, words.length));
      printed.toString(StandardCharsets.UTF_8).lines().forEach(line -> responses.println(" " + line));
      responses.println(status == null || status == 0 ? "ok" : "error status " + status);
    }
  }

  static void run(String tool, String[] args) throws ReflectiveOperationException {
    try {
      Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) args);
    } catch (InvocationTargetException e) {
      if (status == null) {
        e.getCause().printStackTrace();
        status = 1;
      }
    }
  }
}
