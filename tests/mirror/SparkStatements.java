import java.util.Scanner;
import org.apache.iceberg.exceptions.CommitFailedException;
import org.apache.iceberg.exceptions.ValidationException;
import org.apache.spark.sql.SparkSession;

/**
 * Runs each input line as SQL, and prints its rows as one line of JSON, or null if a concurrent commit conflicts with it. The
 * argument is the address of the catalog 'lake'.
 */
final class SparkStatements {
  public static void main(String[] arguments) throws Exception {
    var lake = "spark.sql.catalog.lake";
    var builder =
        SparkSession.builder()
            .master("local[1]")
            .config("spark.ui.enabled", false)
            .config("spark.driver.bindAddress", "127.0.0.1")
            .config("spark.driver.host", "127.0.0.1")
            .config("spark.sql.session.timeZone", "UTC")
            .config("spark.sql.shuffle.partitions", 1)
            .config("spark.sql.parquet.outputTimestampType", "TIMESTAMP_MICROS")
            .config("spark.sql.extensions", "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions")
            .config(lake, "org.apache.iceberg.spark.SparkCatalog")
            .config(lake + ".type", "rest")
            .config(lake + ".cache-enabled", false)
            .config(lake + ".uri", arguments[0]);
    try (var spark = builder.getOrCreate(); var lines = new Scanner(System.in)) {
      while (lines.hasNextLine()) {
        try {
          System.out.println(spark.sql(lines.nextLine()).toJSON().collectAsList());
        } catch (RuntimeException error) {
          if (!isConflict(error)) {
            throw error;
          }
          error.printStackTrace();
          System.out.println("null");
        }
      }
    }
  }

  private static boolean isConflict(Throwable error) {
    return error instanceof CommitFailedException
        || error instanceof ValidationException
        || (error != null && isConflict(error.getCause()));
  }
}
