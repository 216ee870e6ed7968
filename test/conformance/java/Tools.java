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
 * Runs command-line tools of Apache Kafka one after the other, all in this JVM: its start would cost more than they do.
 * A line of input is a class, the file that is its standard input, and its arguments, separated by tabs. What it prints comes back,
 * indented by a space, and then `ok`, or `error` with its exit status.
 */
class Tools {
  /** What a tool cannot run on from. Some catch it and want to exit once more: only the first time counts. */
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
    PrintStream answers = System.out;
    Scanner lines = new Scanner(System.in);
    while (lines.hasNextLine()) {
      String[] words = lines.nextLine().split("\t", -1);
      printed.reset();
      status = null;
      System.setOut(new PrintStream(printed, true));
      System.setErr(System.out);
      System.setIn(new FileInputStream(words[1]));
      run(words[0], Arrays.copyOfRange(words, 2, words.length));
      printed.toString(StandardCharsets.UTF_8).lines().forEach(line -> answers.println(" " + line));
      answers.println(status == null || status == 0 ? "ok" : "error status " + status);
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
