import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.hadoop.HadoopTables;

/** Prints the column `total` of every row in the current snapshot of the table at the given path. */
public class IcebergTotals {
  public static void main(String[] arguments) throws Exception {
    try (var rows = IcebergGenerics.read(new HadoopTables().load(arguments[0])).build()) {
      rows.forEach(row -> System.out.println("total=" + row.getField("total")));
    }
  }
}
